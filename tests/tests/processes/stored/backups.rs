//! Tests backups with files. See `recovery.rs` for those of the masters alone.

use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::lab::{Equipment, Lab};

const BACKUP: &str = "remuda cluster backup --files saved";

#[test]
fn a_cluster_comes_back_on_empty_machines_from_its_last_whole_backup() {
    let mut lab = Lab::start(2, Equipment::default());
    lab.site.ok(&format!(
        "mkdir data; head -c 9M /dev/urandom >data/large; touch data/empty; remuda put data data
         submit --name early --array 1-3 -- sh -c 'echo {{index}}; seq {{index}}00000 >$REMUDA_OUTPUTS/o'
         remuda submit --name open --input data --env GO=$PWD/go -- sh -c 'until test -e $GO; do sleep 0.1; done; wc -c <$REMUDA_INPUTS/data/large'
         {BACKUP}; echo kept-text >data/small; remuda put data data; {BACKUP} | grep '^2 blocks'"
    ));
    lab.site.says("remuda cluster backup saved", 2, "add --files");
    lab.site.ok("echo later-text >later; remuda put later later; cp saved/state before");
    lab.rot("storage-?", "kept-text");
    lab.rot("storage-?", "later-text");
    lab.site.says(BACKUP, 1, "stays as it was");
    lab.site.says(&format!("remuda check --verify || {BACKUP}"), 1, "name:data, name:later");
    lab.site.says("remuda cluster refill saved", 1, "lacks data of name:later\n");
    lab.site.prints("cmp saved/state before; remuda cat name:data/small", "kept-text\n");

    lab.site.ok("rm saved/blocks/*.index");
    lab.rebuild_from("saved");
    lab.follow_hints();
    lab.site.prints(
        "remuda get name:data got >&2; diff -r data got; remuda cat job:early/2/o | tail -n 1
         touch go; remuda wait open; remuda logs early; remuda logs open",
        "300000\n1\n2\n3\n9437184\n",
    );
}

#[test]
fn a_backup_replaces_damaged_packs_and_deletes_only_its_own_needless_ones() {
    let lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!("seq 1000 >a; remuda put a a; {BACKUP}; touch saved/blocks/notes.pack"));
    let pack = "$(ls saved/blocks/??????*.pack)";
    for (harm, flag) in [("truncate -s -1", ""), ("sed -i s/^500$/600/", "--verify")] {
        lab.site.says(
            &format!("{harm} {pack}; {BACKUP} {flag} | grep '^1 blocks'"),
            0,
            "is damaged",
        );
    }
    lab.site.ok(&format!(
        "rm {pack}; {BACKUP} | grep '^1 blocks'; {BACKUP} --verify | grep '^0 blocks'"
    ));
    lab.site.prints(&format!("remuda rm a >&2; {BACKUP} >&2; ls saved/blocks"), "notes.pack\n");
}

#[test]
fn damage_that_pruning_finds_is_repaired_or_fails_the_backup() {
    let lab = Lab::start(1, Equipment::default());
    let harm = format!(
        "head -c 1M /dev/urandom >data/large; remuda put data data; {BACKUP}; cp -r saved second
         sed -i s/kept-text/KEPT-TEXT/ saved/blocks/*.pack second/blocks/*.pack; rm data/large; remuda put data data"
    );
    lab.site.ok(&format!("mkdir data; echo kept-text >data/small; {harm}"));
    let read = "remuda cluster read saved cat name:data/small";
    lab.site.prints(&format!("{BACKUP} >&2; {read}"), "kept-text\n");

    lab.rot("storage-1", "kept-text");
    lab.site.ok("rm -r saved; mv second saved");
    lab.site.says(BACKUP, 1, "the cluster cannot replace it");
    lab.site.ok("remuda cluster read saved | grep damaged");
    lab.site.prints(&format!("remuda put data data >&2; {BACKUP} >&2; {read}"), "kept-text\n");
}

#[test]
fn a_command_for_a_restored_cluster_never_reaches_the_original() {
    let mut site = Site::closed();
    site.ok("remuda kv put kept 1; remuda cluster backup saved --cluster master-1; cp config/remuda/default.toml before");
    let restore = "remuda cluster restore saved --config master-2.toml";
    site.configure_master(2, "");
    site.says(restore, 1, "still answers");
    site.stop("master-1", Signal::KILL);
    site.ok(restore);
    site.serve("master-2", "remuda serve master --config master-2.toml");
    let by_address = "--cluster $(grep -o 'tcp://[0-9a-f.:#]*' master-2/key.toml)";
    site.ok(&format!("remuda kv get kept {by_address}; cmp config/remuda/default.toml before"));
    site.stop("master-2", Signal::KILL);
    site.restart("master-1");
    site.prints("remuda kv get kept", "1");
    site.ok(&format!("! timeout 2 remuda kv put kept 2 {by_address}"));
    site.prints("remuda kv get kept", "1");
}

#[test]
fn no_sweep_takes_what_a_running_backup_needs() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!("{BACKUP}; echo text >a; remuda put a a; mv saved/state first"));
    // The backup reads the earlier state once it has the new one. A pipe stops it there.
    let stalled = format!("mkfifo saved/state; {BACKUP} & backup=$!; exec 3>saved/state");
    let go_on = "cat first >&3; exec 3>&-; wait $backup";
    lab.site.says(&format!("{stalled}; kill $backup; {go_on}"), 143, "not complete");
    lab.site.says(
        &format!("rm saved/state; {stalled}; remuda rm a; timeout 6 remuda ring sweep --wait || true; {go_on}"),
        0,
        "until the running backup has ended",
    );
    lab.rebuild_from("saved");
    lab.site.prints("remuda cat name:a", "text\n");
}

#[test]
fn no_backup_replaces_the_last_copy_of_anything() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!(
        "remuda cluster backup older; echo only-text >a; echo other-text >b; remuda put a a; remuda put b b; {BACKUP}"
    ));
    lab.rot("storage-1", "only-text");
    lab.site.ok(&format!(
        "remuda check --verify --give-up; sed -i s/other-/OTHER-/ saved/blocks/*.pack; {BACKUP} --verify; {BACKUP}
         remuda cluster refill saved; remuda cat name:a | cmp - a; {BACKUP}; ! grep -r OTHER- saved"
    ));
    lab.lose("master-1");
    lab.site.ok("remuda cluster restore older --config master-1.toml");
    lab.site.restart("master-1");
    lab.site.says(BACKUP, 2, "a newer backup");
    lab.site.ok(&format!("remuda cluster backup older; remuda cluster backup older; remuda cluster resume-deletion; {BACKUP}"));
}

#[test]
fn a_restored_copy_has_the_files_and_never_leads_to_the_original() {
    let mut site = Site::closed();
    site.ok(&format!(
        "echo text >file; remuda put file kept; remuda submit --name open --resource absent -- true
         {BACKUP} --cluster master-1; cp config/remuda/default.toml before"
    ));
    let restore = "remuda cluster restore saved --copy --config master-2.toml";
    site.configure_master(2, &format!("masters = ['{}']", site.master_address(1)));
    site.says(restore, 1, "a copy is a new cluster");
    site.configure_master(2, "");
    site.says(restore, 0, "choose it with --cluster");
    site.serve("master-2", "remuda serve master --config master-2.toml");
    let invitation = site.ok("remuda invite storage --cluster master-2");
    site.serve("storage-2", &format!("REMUDA_NODE_DATA=storage-2 {invitation}"));
    site.await_ok("remuda cluster refill saved --cluster master-2");
    site.prints("remuda cat name:kept --cluster master-2", "text\n");
    site.ok("remuda status open --cluster master-2 | grep held");
    site.says(&format!("{BACKUP} --cluster master-2"), 2, "holds other data");

    let by_address = "--cluster $(grep -o 'tcp://[0-9a-f.:#]*' master-2/key.toml)";
    site.ok(&format!("remuda ls {by_address} || true; cmp config/remuda/default.toml before"));
    site.stop("master-2", Signal::KILL);
    site.ok(&format!("! timeout 3 remuda rm kept {by_address}"));
    site.prints("remuda cat name:kept", "text\n");
}
