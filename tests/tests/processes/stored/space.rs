//! Tests the use of space, the capacity of a node, compaction, and undo.

use crate::support::closed_site::Site;
use crate::support::cluster::Cluster;
use crate::support::lab::{Equipment, Lab};

/// Waits for four rounds of garbage collection, by the end of a file that nothing keeps.
const ROUNDS: &str = r#"rounds() {
    head -c 99 /dev/urandom >unnamed; unnamed=$(remuda put unnamed 2>/dev/null)
    while remuda cat $unnamed >/dev/null 2>&1; do date +%N >tick; remuda put tick tick >&2; sleep 0.5; done
}
"#;

#[test]
fn removed_names_and_forgotten_jobs_come_back_whole_after_garbage_collection() {
    let script = r#"remuda cluster setting undo_periods 100000 >&2; remuda cluster setting sweep_period_s 2 >&2
        echo first >tool; chmod +x tool; remuda put tool tool >&2; echo second >other; remuda put other tool >&2
        mkdir d; seq 300000 >d/long; remuda put d folder >&2; remuda rm folder
        submit --name fit --array 0-1 --env HERE=$PWD -- sh -c 'test {index} = 0 -o -e $HERE/again && seq {index} 400000' || true
        touch again; remuda retry fit --failed --wait >&2; remuda forget --all >&2
        rounds; remuda undo | grep -c -e '^job:' -e '^name:folder' -e '^name:tool'
        remuda undo tool; remuda get name:tool back >&2; test -x back; cat back; remuda undo tool; remuda cat name:tool
        remuda undo name:folder; remuda cat name:folder/long | cmp - d/long
        remuda undo job:fit >&2; for task in 0 1; do remuda cat job:fit/$task/stdout | cmp - <(seq $task 400000); done
        remuda check >&2; remuda rm folder; remuda ring sweep --wait >&2; remuda undo folder 2>&1 | grep -o '^error: nothing'"#;
    let cluster = Cluster::small();
    cluster.allow_warning("they stay until the next round agrees");
    cluster.prints(
        &format!("chmod 777 .; {ROUNDS}{script}"),
        "4\nname:tool\nfirst\nname:tool\nsecond\nname:folder\nerror: nothing\n",
    );
}

#[test]
fn a_node_keeps_to_its_capacity_and_removed_data_gives_way() {
    let mut lab = Lab::without_storage(Equipment::default());
    lab.serve("storage-1", "REMUDA_STORAGE_CAPACITY_BYTES=41943040");
    lab.site.await_ok("remuda df | grep -w ok");
    lab.site.ok("for it in a b; do head -c 25M /dev/urandom >$it; done; remuda put a a; remuda df | grep '40.0 MiB'");
    lab.site.ok("echo new >new; remuda put new new; remuda rm a; remuda undo a; remuda rm a; remuda rm new; ! remuda put b b");
    lab.site.await_ok("remuda put b b");
    lab.site
        .prints("remuda cat name:b | cmp - b; ! remuda undo a >&2; remuda undo new >&2; remuda cat name:new", "new\n");
}

#[test]
fn a_shortage_leaves_an_upload_without_a_name_its_period() {
    let mut lab = Lab::without_storage(Equipment::default());
    lab.serve("storage-1", "REMUDA_STORAGE_CAPACITY_BYTES=41943040");
    lab.site.await_ok("remuda df | grep -w ok");
    lab.site.ok("for it in a b; do head -c 25M /dev/urandom >$it; done; remuda put a a");
    lab.site.ok("echo new >new; remuda put new >unnamed; remuda rm a; ! remuda put b b");
    // Hurried rounds would delete it within this time.
    lab.site.prints("sleep 20; remuda cat $(cat unnamed)", "new\n");
    lab.site.ok("remuda cluster setting sweep_period_s 2");
    lab.site.await_ok("remuda put b b");
}

#[test]
fn a_full_node_costs_no_undo_while_others_have_room() {
    let mut lab = Lab::start(2, Equipment::default());
    lab.serve("storage-3", "REMUDA_STORAGE_CAPACITY_BYTES=1048576");
    lab.site.await_ok("test $(remuda df | grep -cw ok) = 3");
    lab.site.ok("echo text >a; remuda put a a; remuda rm a; sleep 3; remuda undo a");
}

#[test]
fn a_rule_for_forgetting_spares_the_reused_job_that_a_name_means() {
    Cluster::small().prints(
        "for text in old A B A; do submit --name fit --reuse -- echo $text; done
         remuda forget fit --keep 1 | wc -l; remuda logs fit --stdout",
        "1\nA\n",
    );
}

#[test]
fn a_sweep_that_compacts_erases_a_sample_from_the_volumes() {
    let lab = Lab::start(2, Equipment::default());
    lab.site.prints(
        "echo patient-4711 >sample; seq 20000 >kept; remuda put sample sample >&2; remuda put kept kept >&2
         remuda rm sample; remuda ring sweep --wait >&2; grep -rl patient-4711 storage-? | wc -l
         remuda ring sweep --compact >&2; grep -rl patient-4711 storage-? | wc -l
         remuda cat name:kept | cmp - kept; remuda check --verify >&2",
        "2\n0\n",
    );
}

#[test]
fn the_use_of_space_shows_what_a_removal_frees_and_revoked_data_can_be_handed_over() {
    let site = Site::closed();
    site.welcome("anna");
    site.welcome("bob");
    site.ok("mkdir d; for it in d/shared d/own raw; do head -c 2M /dev/urandom >$it; done
         as anna remuda put d folder; as bob remuda put d/shared file; as anna remuda put raw raw
         as anna remuda submit --name fit --input name:raw --wait -- true; remuda revoke anna");
    let sizes = "remuda df --usage | grep -e '^anna' -e '^bob' -e '^name:' | grep -o -e '^[a-z:]*' -e '[0-9.]* MiB' -e ' 0 B' | xargs";
    site.prints(
        sizes,
        "anna 6.0 MiB 4.0 MiB bob 2.0 MiB 0 B name:folder 4.0 MiB 2.0 MiB name:file 2.0 MiB 0 B name:raw 2.0 MiB 0 B\n",
    );
    site.says("as bob remuda access hand-over anna bob", 1, "admin");
    site.ok("! as bob remuda rm raw; as bob remuda submit --name fit --wait -- true");
    site.says("remuda access hand-over anna bob", 0, "bob has jobs named fit too");
    site.ok("as bob remuda rm raw; as bob remuda forget fit");
    site.says("remuda access hand-over anna bob", 1, "has no names and no jobs");
}
