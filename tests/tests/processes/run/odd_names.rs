//! Compares runs over files with odd names to a shell's loop.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use cluster_tests::needs::{Need, has};
use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::lab::{Equipment, Lab};

const SEED: u64 = 1;

const SCRIPT: &str = r#"mkdir ../loop; cp -r ../in .; cp -r ../in ../loop
    (cd ../loop; for f in in/*; do
        cp "$f" "${f%.*}.1"; cat "$f" >"$f.2"; echo "$f" >"${f##*/}"; wc -c <"$f" >"$f.3"; cp "$f" "$f.4"; echo x >>"$f"; md5sum "$f"
    done >../wanted)
    printf '%s\0' in/* >../list; each() { run -0k "$@" <../list; }
    each cp {} {.}.1; each "cat \"{}\" >'{}.2'; echo {} >{/}"; each sh -c 'wc -c <{} >"{}.3"'
    each "sh -c 'cp {} {}.4' && echo x >>{}"; each -n7 md5sum | cmp - ../wanted
    diff -r . ../loop; wc -l <../wanted"#;

fn compare(cluster: &Cluster, flags: &str) {
    let pieces: Vec<&[u8]> =
        b" ,',\",\\,\n,\r,\t,$(touch x),`touch y`,;,*,{},{line},{item},-,#,>,~,!,\xff,\xc3\xa9,a.b"
            .split(|byte| *byte == b',')
            .collect();
    let mut random = fastrand::Rng::with_seed(SEED);
    let folder = cluster.place().join("in");
    std::fs::create_dir(&folder).expect("make the files");
    for number in 0..40 {
        let mut odd =
            || Vec::from_iter((0..2).map(|_| pieces[random.usize(..pieces.len())])).concat();
        let name = [odd(), format!("{number}.t").into_bytes(), odd()].concat();
        std::fs::write(folder.join(OsStr::from_bytes(&name)), &name).expect("make the files");
    }
    super::project::prints(cluster, flags, SCRIPT, "40\n");
}

#[test]
fn a_run_on_this_machine_equals_a_loop() {
    compare(&Site::empty().home, "");
}

#[test]
fn a_run_on_two_workers_that_do_not_see_the_folder_equals_a_loop() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("mkdir project");
    for (name, inputs) in [("worker-2", "auto"), ("worker-3", "materialise")] {
        lab.serve(name, &format!(r#"REMUDA_WORKER_INPUTS={inputs} unshare --mount sh -ec 'mount -t tmpfs none project; exec "$@"' sh"#));
    }
    compare(&lab.site.home, "--cluster default --copy");
}
