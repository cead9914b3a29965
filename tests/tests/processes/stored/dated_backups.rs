//! Tests places with several backups, and reading them without a cluster.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::lab::{Equipment, Lab};

const BACKUP: &str = "remuda cluster backup --files saved";
const READ: &str = "remuda cluster read saved";
const NUMBERS: &str = "remuda cluster read saved | awk 'NR > 1 { print $1, $NF }' | paste -sd,";

#[test]
#[ignore = "make test-long"]
fn thirty_nights_keep_seven_backups_in_little_more_than_their_bytes() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!("echo old >old; remuda put old old; {BACKUP}; remuda rm old"));
    for night in 2..=30 {
        let rule = if night == 2 { "--keep 7" } else { "" };
        lab.site.ok(&format!(
            "head -c 200000 /dev/urandom >{night}; remuda put {night} latest
             echo {night} >small; remuda put small small-{night}; {BACKUP} {rule}"
        ));
        if night == 7 {
            lab.site.prints(&format!("{READ} --at 1 cat name:old"), "old\n");
        }
    }
    let numbers = Vec::from_iter((24..=30).map(|night| format!("{night} whole")));
    lab.site.prints(NUMBERS, &format!("{}\n", numbers.join(",")));
    let bytes: u64 = lab.site.ok("cat saved/state saved/blocks/* | wc -c").trim().parse().unwrap();
    assert!(bytes < 7 * 200_000 * 13 / 10, "{bytes}");
    lab.site.ok(&format!(
        "for night in $(seq 24 30); do {READ} --at $night cat name:latest | cmp - $night; done
         remuda health | grep 'last backup with files'"
    ));
    lab.site.says(&format!("{READ} --at 23 ls"), 2, "no backup fits");
    lab.rebuild_with("saved", "--at 24");
    lab.site.prints("remuda cat name:latest | cmp - 24; remuda cat name:small-2", "2\n");
}

#[test]
fn a_name_and_a_retried_job_are_read_from_a_backup_without_any_node() {
    let mut site = Site::closed();
    site.ok(&format!(
        "mkdir data; head -c 9M /dev/urandom >data/large; touch data/empty; ln -s large data/link; remuda put data data
         submit --name job --array 1-3 -- sh -c 'echo {{index}}; seq {{index}}00000 >$REMUDA_OUTPUTS/o; test {{index}} != 2 || test $MENDED' || true
         remuda retry job --failed --env MENDED=1 --wait; remuda get job:job wanted
         {BACKUP} --cluster master-1; remuda health --json | grep files_backup_age_s | grep -v null"
    ));
    for node in ["worker-1", "storage-1", "master-1"] {
        site.stop(node, Signal::KILL);
    }
    site.prints(
        &format!(
            "mkdir tmp; export TMPDIR=$PWD/tmp; {READ} get name:data got >&2; diff -r data got
             {READ} get job:job job >&2; diff -r wanted job; {READ} logs job; ls tmp"
        ),
        "1\n2\n3\n",
    );
    site.says(&format!("{READ} rm data"), 2, "only reads");
    site.says(&format!("rm saved/blocks/*.pack; {READ} get name:data lost"), 1, "the backup lacks");
}

#[test]
fn a_partial_backup_has_the_rest_and_displaces_no_whole_one() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!("echo first-text >a; remuda put a a; {BACKUP}"));
    lab.rot("storage-1", "first-text");
    lab.site.says(&format!("remuda check --verify || {BACKUP}"), 1, "misses data of name:a");
    lab.site.prints(NUMBERS, "1 whole\n");

    lab.site.ok("remuda rm a; echo lost-text >b; remuda put b b; echo new >c; remuda put c c");
    lab.rot("storage-1", "lost-text");
    for _ in 0..2 {
        lab.site.says(&format!("remuda check --verify || {BACKUP}"), 1, "lacks data of name:b");
    }
    lab.site.prints(
        &format!("{NUMBERS}; {READ} cat name:a; {READ} --at 3 cat name:c"),
        "1 whole,3 partial\nfirst-text\nnew\n",
    );
    lab.site.prints(&format!("remuda rm b >&2; {BACKUP} >&2; {NUMBERS}"), "1 whole\n");
    lab.site.says(&format!("mv saved elsewhere; {BACKUP}"), 0, "is its disk mounted?");
}

#[test]
#[ignore = "make test-long"]
fn a_stop_at_any_step_leaves_every_kept_backup_whole() {
    let lab = Lab::start(1, Equipment::default());
    let night = "head -c 50000 /dev/urandom >$n; remuda put $n latest; echo $n >small; remuda put small small-$n";
    lab.site.ok(&format!(
        "for n in 1 2; do {night}; {BACKUP} --keep 2; done; n=3; {night}; mv saved start"
    ));
    // The place changes only by these calls. Unlike a kill, their failure lets the backup release its lock.
    for call in ["rename", "unlink"] {
        let mut step = 1;
        loop {
            let outcome = lab.site.ok(&format!(
                "rm -rf saved; cp -r start saved
                 strace -f -o /dev/null -e trace=/^{call} -e inject=/^{call}:error=EIO:when={step}+ {BACKUP} >said 2>&1 || true
                 for at in $({READ} | awk 'NR > 1 {{ print $1 }}'); do
                     {READ} --at $at cat name:latest | cmp - $at; {READ} --at $at cat name:small-1 | grep -qx 1
                 done
                 test $({READ} | wc -l) -ge 3
                 {BACKUP} --verify >again 2>&1; {READ} cat name:latest | cmp - 3; cat said again"
            ));
            assert!(!outcome.contains("damaged"), "{outcome}");
            if !outcome.contains("Input/output error") {
                break;
            }
            step += 1;
        }
        assert!(step > 3, "{call} has failed only {step} times");
    }
}

#[test]
fn an_older_backup_that_has_rotted_fails_a_verification_and_is_listed_so() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!(
        "echo first-text >thesis; remuda put thesis thesis; {BACKUP} --keep 3
         echo second >thesis; remuda put thesis thesis; {BACKUP}; sed -i s/first-text/rotten-bit/ saved/blocks/*.pack"
    ));
    lab.site.says(&format!("{BACKUP} --verify"), 1, "the new backup is whole, but backup 1 of");
    lab.site.prints(NUMBERS, "1 damaged,2 whole,3 whole\n");
}

#[test]
fn a_damaged_backup_gives_way_first_and_the_list_says_what_can_be_restored() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.prints(
        &format!(
            "for n in 1 2 3; do echo $n >v; remuda put v v >&2; {BACKUP} --keep 3 >&2; done
             : >$(ls saved/blocks/2-*.whole); {NUMBERS}; {BACKUP} >&2; {NUMBERS}; {READ} --at 1 cat name:v
             rm saved/blocks/*.pack; {NUMBERS}
             rm -r saved; {BACKUP} >&2; rm saved/blocks/*.pack; {NUMBERS}
             rm -r saved; remuda cluster backup saved >&2; {NUMBERS}"
        ),
        "1 whole,2 damaged,3 whole\n1 whole,3 whole,4 whole\n1\n1 damaged,3 damaged,4 damaged\n1 damaged\n1 files\n",
    );
}

#[test]
fn a_small_file_is_read_without_the_rest_of_its_pack() {
    Lab::start(1, Equipment::default()).site.ok(&format!(
        "mkdir data; head -c 1M /dev/urandom >data/large; echo text >data/small; remuda put data data; {BACKUP}
         strace -f -o reads -P $PWD/saved/blocks/*.pack -e trace=read,pread64 {READ} cat name:data/small | cmp - data/small
         awk '$NF ~ /^[0-9]+$/ {{ sum += $NF }} END {{ exit !(0 < sum && sum < 10000) }}' reads"
    ));
}

#[test]
fn a_refill_passes_over_a_bad_sector_and_restores_raised_replicas() {
    let lab = Lab::start(3, Equipment::default());
    lab.site.ok(&format!(
        "echo bad-text >bad; remuda put bad bad; {BACKUP}; ls $PWD/saved/blocks/*.pack >pack
         echo good-text >good; remuda put good good --replicas 1; {BACKUP}; remuda put good good --replicas 3; {BACKUP}"
    ));
    lab.rot("storage-?", "bad-text");
    lab.rot("storage-?", "good-text");
    lab.site.says(
        "remuda check --verify || strace -f -o /dev/null -P $(cat pack) -e inject=read:error=EIO remuda cluster refill saved",
        1,
        "lacks data of name:bad\n",
    );
    lab.site.prints("grep -rl good-text storage-?/volumes | cut -d/ -f1 | sort -u | wc -l", "3\n");
}
