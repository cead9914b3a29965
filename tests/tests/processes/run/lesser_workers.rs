//! Tests runs on workers that lack FUSE or mount namespaces, or that cannot see the user's files.

use cluster_tests::needs::{Need, has};
use rustix::process::Signal;

use super::cluster::prints;
use crate::support::lab::{Equipment, Lab};

/// Starts a cluster on TCP whose only worker has an empty folder in the place of the project.
fn lab_with(inputs: &str, launcher: &str) -> Lab {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("mkdir project");
    // The filter answers system call 272, `unshare`, with EPERM, as that of Docker does.
    lab.site.ok(r#"echo 'import ctypes, os, platform, struct, sys
number = {"x86_64": 272, "aarch64": 97}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, number), (6, 0, 0, 0x50001), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", 4, ctypes.addressof(code)), 0, 0) == 0
os.execvp(sys.argv[1], sys.argv[1:])' >without_namespaces.py"#);
    let hidden = r#"unshare --mount sh -ec 'mount -t tmpfs none project; exec "$@"' sh"#;
    lab.serve("worker-2", &format!("REMUDA_WORKER_INPUTS={inputs} {hidden} {launcher}"));
    lab
}

#[test]
fn a_worker_without_fuse_copies_the_folder_once_for_all_tasks_of_a_slot() {
    prints(
        "materialise",
        "touch large; run 'stat -c %z large; sleep 0.05; touch' ::: $(seq 8) | sort -u | wc -l | tr 2 1",
        "1\n",
    );
}

#[test]
fn a_copy_leaves_this_machine_only_with_consent() {
    if has(Need::Root) {
        let lab = lab_with("materialise", "");
        let script = r#"echo 1 >a; run cp {} b ::: a 2>../said || grep -c '^hint.*--copy' ../said; ls
            run --copy 'cp {} b; echo $PWD' ::: $PWD/a 2>&1 | grep -cx $PWD; cat b"#;
        super::project::prints(&lab.site.home, "--cluster default", script, "1\na\n1\n1\n");
    }
}

#[test]
fn a_worker_without_namespaces_runs_what_needs_no_absolute_path() {
    if !has(Need::Root) {
        return;
    }
    for inputs in ["auto", "materialise"] {
        let lab = lab_with(inputs, "python3 without_namespaces.py");
        let script = r#"mkdir ../data; echo 1 >../data/a; ln -s $TOP/data/a link
            run 'cat {} link >b; ln -s $PWD/b to-b; gzip -k {}' ::: ../data/a 2>&1; xargs <to-b; ls ../data | xargs
            run cat ::: $PWD/b 2>../said || grep -c namespaces ../said | tr 2 1
            run 'pwd >{}' ::: where 2>../said || ls | xargs"#;
        let wanted = "1 1\na a.gz\n1\nb link to-b\n";
        super::project::prints(&lab.site.home, "--cluster default --copy", script, wanted);
    }
}

#[test]
fn a_worker_that_lacks_a_time_zone_takes_the_users() {
    if has(Need::Root) && std::path::Path::new("/usr/share/zoneinfo/Asia/Tokyo").exists() {
        let lab =
            lab_with("auto", r#"sh -ec 'mount -t tmpfs none /usr/share/zoneinfo; exec "$@"' sh"#);
        let script = "TZ=Asia/Tokyo run date +%H -d ::: @0 2>&1";
        super::project::prints(&lab.site.home, "--cluster default", script, "09\n");
    }
}
