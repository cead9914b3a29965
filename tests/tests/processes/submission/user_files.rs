//! Tests realistic user files: lists, programs and folders that other tools saved, or that contain
//! links and pipes.

use client::{FileWatch, FolderOptions};

use crate::support::cluster::{Cluster, Frozen};
use crate::tasks::images::client_of;

#[test]
fn a_list_from_another_system_gives_the_same_tasks_or_names_the_cause() {
    let cluster = Cluster::small();
    for list in [r"\357\273\277a\r\nb\r\n\r\n", r"a\rb\r", r"a\r\nb", r"a\0b\0"] {
        cluster
            .prints(&format!("printf '{list}' >l; run --each-line l -- echo {{line}}"), "a\nb\n");
    }
    let each = "submit --each-line l -- echo {line}";
    cluster.prints(r"printf 'a\nb\0' >l; run --each-line l -- echo {line}", "a\nb\n");
    cluster.prints("echo ab | iconv -t UTF-16 >l; run --each-line l -- echo {line}", "ab\n");
    cluster.says(&format!("echo ab | iconv -t UTF-16LE >l; {each}"), 2, "iconv");
    cluster.says(&format!(r"printf 'a\n\nb\n' >l; {each}"), 0, "empty");
}

#[test]
fn a_table_from_a_spreadsheet_fills_in_its_columns() {
    let cluster = Cluster::small();
    let tables = [
        r"id,the name\n1,a b\n2,c\n",
        r#"\357\273\277id;the name\r\n1;"a b"\r\n2;c\r\n;\r\n"#,
        r"id\tthe name\r1\ta b\r2\tc\r",
        r"Run 7\n\n# by hand\nID, The Name\n1, a b\n2, c\n",
    ];
    for table in tables {
        let script =
            format!("printf '{table}' >t; run --table t -- echo {{id}} '{{the name}}' '\\{{x}}'");
        cluster.prints(&script, "1 a b {x}\n2 c {x}\n");
    }
    let by_input = "mkdir d; echo x >d/1; echo y >d/2; run --table t --input i=d/{id}";
    cluster.prints(&format!("{by_input} -- sh -c 'cat $REMUDA_INPUTS/i'"), "x\ny\n");
    cluster.says(r"printf 'a,line\n1,2\n' >t; submit --table t -- echo {line}", 2, "line");
    cluster.says(r"printf 'a,b\n1,2,3\n' >t; submit --table t -- true", 2, "2");
}

#[test]
fn a_wide_table_costs_linear_time() {
    // The limit leaves room for a few passes over the columns, but not for a pass for each.
    Cluster::small().prints(
        r#"{ seq -s, -f 'c%.0f' 50000; seq -s, 50000; } >wide.csv
        printf 'flow = "w"\n[[job]]\nname = "a"\ntable = "wide.csv"\nshell = "echo {c5}"\n' >flow.toml
        printf '[[job]]\nname = "b"\nrows = "a"\ninput = "a=job:a/stdout"\nshell = "cat {input:a}"\n' >>flow.toml
        limited() { prlimit --core=0 --cpu=15 remuda "$@"; }
        limited submit --dry-run --table wide.csv -- echo {c5} | grep -o 'echo 5'
        limited run --dry-run --table wide.csv echo {c5}
        limited submit --dry-run --file flow.toml >&2"#,
        "echo 5\necho 5\n",
    );
}

#[test]
fn a_script_from_windows_is_refused_with_the_cause() {
    let cluster = Cluster::small();
    cluster.says(r"printf '#!/bin/sh\r\n' >p; chmod +x p; submit -- ./p", 2, "CR LF");
    cluster.says(
        r"printf '#!/bin/sh\necho\r\n' >p; remuda submit --dry-run --script p",
        0,
        "line 2",
    );
    cluster.says(r"printf '\357\273\277#!/bin/sh\n' >p; submit --script p", 2, "byte order mark");
    cluster.prints("remuda jobs --json | grep -c state || true", "0\n");
}

#[test]
fn notes_warn_of_files_that_are_not_transferred() {
    let cluster = Cluster::small();
    let notes = [
        ("touch a.py; remuda submit --dry-run -- python3 a.py", "--workdir"),
        ("mkdir d; touch d/x; remuda submit --dry-run -- cat d/x", "--workdir"),
    ];
    for (script, words) in notes {
        cluster.says(script, 0, words);
    }
}

#[test]
fn non_utf8_bytes_and_unusual_path_spellings_arrive_intact() {
    let cluster = Cluster::small();
    let hex = "od -An -tx1";
    cluster.prints(&format!(r#"run --env "W=$(printf '\351')" -- printenv W | {hex}"#), " e9 0a\n");
    cluster.prints(&format!(r#"run -- echo "$(printf '\377')" | {hex}"#), " ff 0a\n");
    cluster.says(r#"submit --name "$(printf '\351')" -- true"#, 2, "--name");
    for (at, output) in ["./d/r", "d/", "./d//r"].iter().enumerate() {
        let submit = format!("submit --output {output} -- sh -c 'mkdir d; echo 1 >d/r'");
        cluster.prints(&format!("{submit}; remuda get job:last {at} >&2; cat {at}/0/d/r"), "1\n");
    }
    cluster.says("submit --output ../r -- true", 2, "..");
}

#[test]
fn links_that_lead_out_of_a_folder_bring_their_targets() {
    let cluster = Cluster::small();
    let make = "echo 1 >a; mkdir d e; echo 2 >e/b; ln -s ../a d/a; ln -s $PWD/e d/e; \
                ln -s .. d/up; ln -s absent d/broken; echo 1 >d/f; ln -s f d/inner; mkfifo d/p";
    cluster.says(&format!("{make}; remuda put d d"), 0, "pipe");
    let look = r#"sh -c 'cd "$REMUDA_INPUTS/d"; cat a e/b inner; readlink up broken inner'"#;
    cluster.prints(&format!("run --input d -- {look}"), "1\n2\n1\n..\nabsent\nf\n");
    let kept = r#"run --keep-links --input d -- sh -c 'readlink "$REMUDA_INPUTS/d/a"'"#;
    cluster.prints(kept, "../a\n");
    let output = r#"submit -- sh -c 'echo 3 >r; ln -s "$PWD/r" "$REMUDA_OUTPUTS/r"'"#;
    cluster.prints(&format!("{output}; remuda get job:last o >&2; cat o/0/r"), "3\n");
}

#[test]
fn a_download_keeps_execute_bits_and_holes_and_applies_the_umask() {
    let cluster = Cluster::small();
    let program = r"printf '#!/bin/sh\necho ran\n' >p; chmod +x p";
    cluster
        .prints(&format!("{program}; remuda put p p >&2; remuda get name:p q >&2; ./q"), "ran\n");
    let holes = "truncate -s 64M h; remuda put h h >&2; remuda get name:h i >&2; cmp h i";
    cluster.prints(&format!("{holes}; echo $(($(du -k i | cut -f1) < 1024))"), "1\n");
    let job = r#"submit -- sh -c 'echo; cd "$REMUDA_OUTPUTS"; mkdir d; touch d/f; chmod 755 d/f'"#;
    let modes = "stat -c %a o o/0/stdout o/0/d o/0/d/f";
    let script = format!("{job}; umask 077; remuda get job:last o >&2; {modes}");
    cluster.prints(&script, "700\n600\n700\n700\n");
}

#[test]
fn a_download_removes_leftovers_and_allows_a_255_byte_name() {
    let cluster = Cluster::small();
    let leftover = "mkdir d .remuda-abcdefgh; echo 1 >d/f; remuda put d d";
    cluster.says(&format!("{leftover}; remuda get name:d c"), 0, ".remuda-abcdefgh");
    let long = "n".repeat(255);
    cluster.prints(&format!("remuda get name:d {long} >&2; cat {long}/f"), "1\n");
    let full = "head -c 100000 /dev/urandom >b; remuda put b b; ulimit -f 8; remuda get name:b e";
    cluster.says(full, 1, "too large");
    cluster.prints("ls -A | grep -c '^.remuda-\\|^e$' || true", "0\n");
}

#[test]
fn config_check_refuses_invalid_client_addresses() {
    let cluster = Cluster::home();
    let check = |address| format!("echo 'addresses = [\"{address}\"]' >c; remuda config check c");
    cluster.says(&check("tcp://::1:7000"), 2, "tcp://[::1]:7000");
    cluster.says(&check("tcp://127.0.0.1"), 2, "is not an address");
    cluster.says(&check("tcp://127.0.0.1:70000"), 2, "is not an address");
}

#[test]
fn an_unchanged_large_file_is_not_read_again_and_a_hidden_edit_is_noticed() {
    let cluster = Cluster::small();
    cluster.allow_warning("they stay until the next round agrees");
    let kind = cluster.shell("stat --file-system --format %t .").ok();
    let is_trusted =
        ["ef53", "58465342", "9123683e", "2fc12fc1", "f2f52010"].contains(&kind.trim());
    cluster.prints(
        r#"mkdir in; head -c 20M /dev/urandom >in/a; sleep 2
           put() { sh -c 'remuda put in in >&2; awk "/^rchar/ { print (\$2 > 20e6) }" /proc/$$/io'; remuda cat name:in/a | cmp - in/a; }
           put; put
           touch -r in/a time; echo edited | dd of=in/a conv=notrunc status=none; touch -r time in/a
           sleep 2; put; put
           remuda rm in >&2; remuda ring sweep --wait >&2; remuda ring sweep --wait >&2; put >&2"#,
        if is_trusted { "1\n0\n1\n0\n" } else { "1\n1\n1\n1\n" },
    );
}

#[test]
fn a_file_that_changes_during_its_upload_is_refused() {
    let cluster = Cluster::small();
    let client = client_of(&cluster);
    cluster.shell("mkdir data; echo first >data/a; echo reads >data/b").ok();
    let folder = cluster.place().join("data");
    let path = folder.join("b");
    let grow = || drop(cluster.shell("echo more | tee -a data/a data/b").ok());

    // The progress of the first file comes while the second is in flight.
    let mut options = FolderOptions::default();
    let refused = client.put_tree_with(&folder, &options, &mut |_| grow());
    assert!(node::log::chain(&refused.unwrap_err()).contains("it changed during the upload"));
    options.set_workdir(&[]);
    assert!(client.put_tree_with(&folder, &options, &mut |_| grow()).is_err());
    options.set_workdir(&["a".into(), "./b".into()]);
    client.put_tree_with(&folder, &options, &mut |_| grow()).unwrap();

    let mut frozen = Some(Frozen::freeze(cluster.tier("storage")[0].pid.unwrap()));
    let refused = client.put_file_with(&path, &mut |_| {
        grow();
        drop(frozen.take());
    });
    assert!(node::log::chain(&refused.unwrap_err()).contains("data/b: it changed"));

    let watch = FileWatch::begin(&path);
    let stored = client.put_file(&path).unwrap();
    cluster.shell("touch -d yesterday data/b").ok();
    watch.check(stored).unwrap();
    cluster.shell("printf R | dd of=data/b conv=notrunc").ok();
    watch.check(stored).unwrap_err();
}
