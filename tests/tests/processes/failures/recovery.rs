//! Tests backups, and changes of the masters at run time.

use rustix::process::Signal;

use crate::support::closed_site::Site;

fn await_voters(site: &Site, count: usize) {
    site.await_ok(&format!("test $(remuda nodes | grep -c ^master) = {count} && remuda health"));
}

#[test]
fn a_backup_restores_a_cluster_whose_masters_all_lost_their_disks() {
    let mut site = Site::closed();
    site.invite("master-2", "");
    site.invite("master-3", "");
    await_voters(&site, 3);
    site.welcome("anna");
    site.ok("as anna submit --name early -- echo result; echo named > a; as anna remuda put a kept
             remuda register set 7 seven
             as anna remuda submit --name running --array 0-29 -- sh -c 'sleep 0.3; echo {index}'
             remuda submit --name part -- false
             remuda submit --name merge --input p=job:part -- sh -c 'cat $REMUDA_INPUTS/p/0/stdout'
             remuda wait part || remuda cluster backup saved --cluster master-1
             remuda retry part --failed -- echo lost; remuda wait merge");
    // The nodes then see a later ring version, round and epoch than the backup has.
    site.restart("balancer-1");
    let newer = site.ok("echo newer > b; remuda put b late; remuda wait running >&2
                         remuda ring add $(remuda nodes | awk '$1 == \"storage\" { print $2 }') --weight 7 --wait >&2
                         remuda ring sweep --wait >&2");
    let token = "remuda lock a -- sh -c 'echo $REMUDA_LOCK_TOKEN'";
    let old_token: u64 = site.ok(token).trim().parse().unwrap();
    for name in ["master-1", "master-2", "master-3"] {
        site.stop(name, Signal::KILL);
        std::fs::remove_dir_all(site.home.place().join(name)).unwrap();
    }
    let restore = "remuda cluster restore --config master-1.toml";
    site.says(
        &format!("cp -r saved cut; truncate -s -1 cut/state; {restore} cut"),
        2,
        "cut off or damaged",
    );
    site.ok(&format!("{restore} saved"));
    site.restart("master-1");
    site.await_health();
    site.prints(
        "as anna remuda logs early --stdout; remuda cat name:kept; remuda register get 7",
        "result\nnamed\nseven",
    );
    site.prints(
        "remuda retry part --failed -- echo new >&2; remuda wait merge >&2; remuda logs merge --stdout",
        "new\n",
    );
    site.ok("remuda wait running; remuda get job:running out; cat out/*/stdout | sort -n | diff - <(seq 0 29)");
    site.prints("as anna run --input a -- sh -c 'cat $REMUDA_INPUTS/a'", "named\n");
    assert!(site.ok(token).trim().parse::<u64>().unwrap() > old_token);
    site.says("remuda ring sweep", 1, "deletion is paused");
    site.says("remuda health", 0, "deletion is paused");
    site.prints(&format!("remuda cat {newer}"), "newer\n");
    site.invite("master-2", "");
    site.invite("master-3", "");
    await_voters(&site, 3);
    site.ok("remuda cluster resume-deletion; remuda ring sweep --wait");
    site.says(&format!("remuda cat {newer}"), 1, "");
    site.prints("remuda cat name:kept", "named\n");
}

#[test]
fn a_backup_without_a_masters_key_restores_under_a_new_address() {
    let mut site = Site::closed();
    site.ok("submit -- echo result; remuda cluster backup saved; test ! -e saved/key.toml");
    site.stop("master-1", Signal::KILL);
    site.configure_master(2, "");
    let said = site.home.shell("remuda cluster restore saved --config master-2.toml").stderr;
    let address = said.split('"').nth(1).expect("the new address").to_owned();
    site.serve("master-2", "remuda serve master --config master-2.toml");
    for name in ["storage-1", "balancer-1", "worker-1"] {
        let tier = &name[..name.len() - 2];
        site.serve(
            name,
            &format!("REMUDA_NODE_DATA={name} REMUDA_NODE_MASTERS='{address}' remuda serve {tier}"),
        );
    }
    site.ok(&format!("sed -i 's|tcp://[^\"]*|{address}|' config/remuda/default.toml"));
    site.await_health();
    site.prints("remuda logs last --stdout; run -- echo again", "result\nagain\n");
    site.prints(
        "remuda events --kind job_ended,restored --json | cut -d '\"' -f 8",
        "job_ended\nrestored\njob_ended\n",
    );
}

#[test]
fn every_master_is_replaced_while_a_job_runs() {
    let mut site = Site::closed();
    site.ok("remuda submit --array 0-99999 -- sh -c 'sleep 0.1; echo {index}'");
    site.says(&format!("remuda cluster remove {}", site.master_address(1)), 1, "no majority");
    site.invite("master-2", "");
    site.invite("master-3", "");
    await_voters(&site, 3);
    let done = |site: &Site| site.home.job("last")["done"].as_u64().expect("a number");
    let file = site.home.place().join("config/remuda/default.toml");
    let locker =
        client::Client::connect(client::find::read_cluster_file(&file).unwrap().addresses).unwrap();
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        if old == 2 {
            site.stop("master-2", Signal::KILL);
        }
        let before = done(&site);
        site.invite(&format!("master-{new}"), "");
        site.await_ok("remuda cluster masters | grep -q 'learner *yes'");
        site.ok(&format!("remuda cluster remove {}", site.master_address(old)));
        site.stop(&format!("master-{old}"), Signal::TERM);
        await_voters(&site, 3);
        // Each lock opens a new connection.
        drop(locker.lock("a", client::LockMode::Exclusive).unwrap());
        cluster_tests::wait::until("progress", crate::support::cluster::LONG, || {
            (done(&site) > before).then_some(())
        });
    }
    site.says("remuda jobs --cluster master-1", 3, "");
    site.prints("remuda access --all | grep -c 'master.* revoked'", "3\n");
    site.ok("remuda events --kind node_removed | grep 'master-3  by ada'");
    site.ok(&format!("remuda cluster remove {}", site.master_address(4)));
    site.stop("master-4", Signal::TERM);
    await_voters(&site, 2);
    site.invite("master-7", "");
    await_voters(&site, 3);
    // The nodes were invited when none of today's masters existed.
    ["storage-1", "balancer-1"].into_iter().for_each(|name| site.restart(name));
    site.prints("remuda cancel last >/dev/null; run -- echo again", "again\n");
}
