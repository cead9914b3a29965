//! `remuda cluster backup`, `restore`, `refill` and `resume-deletion`.

use client::logic::check::{Harm, examples};
use client::logic::jobs::Write;
use client::{Client, ClientError, Lock, LockMode, LockStatus};
use master::backup_file::Backup;
use node::clock::time_of_day;
use node::display::{date, format_bytes};
use node::stop::Stop;
use proto::access::key_of;
use proto::ids::LogIndex;
use proto::messages::recovery::BackupQuery;
use proto::name::PAUSED_KEY;
use proto::time::Duration;
use remuda::flags::ClusterArgs;
use terminal::connect::{OrFail, connect};
use terminal::failure::{Context, Failure};
use terminal::output;
use terminal::output::progress::Progress;
use transfer::backup::{Archive, Copied, Place, Tally};

use super::backup_hold::with_hold;
use super::backup_state::{SavedState, vault_of};
use crate::flags::BackupPlace;

/// The lock that lets backups with files take turns. One could delete packs that another counts on.
const LOCK: &str = "remuda/backup";

const UNCHANGED: &str = "the backup is not complete; an earlier one in this place stays as it was";

/// How often a backup starts again because its master has failed.
const RESTARTS: u32 = 5;

fn fetch(client: &Client) -> Result<Backup, Failure> {
    let mut attempts = (0..RESTARTS).map(|_| fetch_once(client));
    let fetched = attempts.find(|it| !it.as_ref().is_err_and(ClientError::is_lapsed));
    fetched.unwrap_or_else(|| fetch_once(client)).or_fail()
}

fn fetch_once(client: &Client) -> Result<Backup, ClientError> {
    let (mut query, mut state) = (BackupQuery::default(), Vec::new());
    let taken_s = time_of_day().as_millis() / 1_000;
    loop {
        let reply = client.ask(&query, &[])?;
        let (piece, [content]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        state.extend_from_slice(content);
        (query.index, query.offset) = (piece.index, state.len() as u64);
        if query.offset >= piece.total_bytes {
            let (cluster, index) = (piece.cluster_uuid.into(), LogIndex(piece.index));
            return Ok(Backup { cluster, index, log_time_us: piece.log_time_us, taken_s, state });
        } else if content.is_empty() {
            return Err(ClientError::OtherAnswer);
        }
    }
}

/// Runs `remuda cluster backup`.
pub(super) fn save(place: &BackupPlace, cluster: &ClusterArgs) -> Result<(), Failure> {
    let (saved, client) = (SavedState::open(place)?, connect(cluster)?);
    if saved.has_files() {
        return Err(Failure::usage(format!(
            "{} holds a backup with files",
            place.folder.display()
        ))
        .hint("add --files, or choose another place"));
    }
    let backup =
        if has_holds(&client)? { with_hold(&client, || fetch(&client)) } else { fetch(&client) }?;
    saved.refuse_other(&backup)?;
    saved.replace(&client, &backup)
}

fn has_holds(client: &Client) -> Result<bool, Failure> {
    Ok(client.loss_state().or_fail()?.0.format >= 4)
}

/// Runs `remuda cluster backup --files`.
pub(super) fn save_with_files(
    place: &BackupPlace,
    verifies: bool,
    cluster: &ClusterArgs,
) -> Result<(), Failure> {
    let (saved, client) = (SavedState::open(place)?, connect(cluster)?);
    if !has_holds(&client)? {
        return Err(
            Failure::failed("a backup with files needs data format 4").hint("upgrade all masters")
        );
    }
    let turn = await_turn(&client)?;
    let mut archive = Archive::open(saved.place(), verifies)?;
    note_damaged(&archive);
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let copied = with_hold(&client, || {
        let backup = fetch(&client)?;
        saved.refuse_other(&backup)?;
        let copied = copy_files(&client, &backup, &mut archive, &stop)?;
        Ok((backup, copied))
    });
    let (backup, Copied { tally, checkup }) = copied.inspect_err(|_| output::note(UNCHANGED))?;
    saved.replace(&client, &backup)?;
    let given_up = examples(checkup.harmed.iter().filter(|it| it.harm == Harm::GivenUp));
    if !given_up.is_empty() {
        output::note(&format!("the backup may lack data that was given up: {given_up}"));
    }
    // A damaged pack may have the last copies of lost files, and behind a lost tree, any pack may.
    let is_known = (given_up.is_empty() || archive.damaged.is_empty())
        && checkup.harmed.iter().all(|it| !it.hides_more);
    if let Err(error) = archive.prune(|| is_known && turn.token().is_some()) {
        output::note(&format!("the backup is whole, but blocks of earlier ones stay: {error}"));
    }
    output::print(&format!("{} were new\n", described(tally)))
}

fn await_turn(client: &Client) -> Result<Lock, Failure> {
    let lock = client.begin_lock(LOCK, LockMode::Exclusive).or_fail()?;
    let mut note =
        Some(format!("waiting for another backup with files, which has the lock {LOCK}"));
    while let LockStatus::Requested | LockStatus::Waiting =
        lock.wait_for(Duration::from_secs(2)).or_fail()?
    {
        output::notes(note.take());
    }
    Ok(lock)
}

fn copy_files(
    client: &Client,
    backup: &Backup,
    archive: &mut Archive<'_>,
    stop: &Stop,
) -> Result<Copied, Failure> {
    let (keepers, bar) = (backup.keepers().map_err(Failure::failed)?, Progress::walk());
    let copied = archive.save(client, &keepers, &mut move |it| {
        bar.show_walk(it.block_count, it.byte_count);
        !stop.is_requested()
    });
    if stop.is_requested() {
        return Err(Failure::interrupted(stop));
    }
    let copied = copied.map_err(|it| {
        Failure::from(it).hint("if a block is missing or damaged, see: remuda check --verify")
    })?;
    refuse_missing(&copied, "the cluster misses")?;
    archive.complete()?;
    Ok(copied)
}

/// Runs `remuda cluster refill`.
pub(super) fn refill(place: &BackupPlace, cluster: &ClusterArgs) -> Result<(), Failure> {
    let (vault, client) = (vault_of(place)?, connect(cluster)?);
    // A refill needs no state, but an unreadable one shows a wrong key.
    output::notes(vault.as_ref().and_then(|it| it.read().err()).map(|it| it.to_string()));
    let mut archive =
        Archive::open(vault.as_ref().map_or(Place::Folder(&place.folder), Place::S3), false)?;
    let (keepers, may_report) = client.keepers().or_fail()?;
    if archive.is_empty() {
        return Err(Failure::usage(format!("{} holds no files", place.folder.display()))
            .hint("only `remuda cluster backup --files` saves them"));
    } else if keepers.storage.is_empty() {
        return Err(Failure::failed("the cluster has no storage node").hint("start them first"));
    }
    let bar = Progress::walk();
    let copied = archive
        .refill(&client, &keepers, &mut |it| bar.show_walk(it.block_count, it.byte_count))?;
    drop(bar);
    if may_report {
        client.report_checkup(&keepers, &copied.checkup).or_fail()?;
    }
    note_damaged(&archive);
    output::print(&format!("{} are back\n", described(copied.tally)))?;
    refuse_missing(&copied, "this backup lacks")
}

fn refuse_missing(copied: &Copied, who: &str) -> Result<(), Failure> {
    match examples(copied.checkup.missing()) {
        names if names.is_empty() => Ok(()),
        names => Err(Failure::failed(format!("{who} data of {names}")).hint("see: remuda check")),
    }
}

fn note_damaged(archive: &Archive<'_>) {
    output::notes(archive.damaged.iter().map(|it| format!("blocks/{it} in the backup is damaged")));
}

fn described(tally: Tally) -> String {
    format!("{} blocks ({})", tally.block_count, format_bytes(tally.byte_count))
}

/// Runs `remuda cluster restore`.
pub(super) fn restore(
    place: &BackupPlace,
    has_new_machines: bool,
    config: &master::Config,
) -> Result<(), Failure> {
    let saved = SavedState::open(place)?;
    let (backup, old) = saved.read()?;
    let address = master::restore(config, &backup, old.clone().map(|it| it.key), has_new_machines)
        .context(|| "restore into an empty data folder".into())?;
    let taken = date(Duration::from_secs(backup.taken_s));
    output::note(&format!("the cluster is as it was at {taken}; start it: remuda serve master"));
    if key_of(&address).is_some() {
        output::note("keys that were revoked since then are valid again: check `remuda access`");
    }
    if old.is_none_or(|old| !old.masters.contains(&address)) {
        output::note(&format!(
            "unless they know it, add \"{address}\" to `masters` of every node and to `addresses` \
             in people's cluster files"
        ));
    }
    if saved.has_files() {
        output::note(
            "once the storage nodes run, bring the files back: remuda cluster refill BACKUP",
        );
    } else if has_new_machines {
        output::note("this backup holds no files, so `remuda check` will list them all as lost");
    }
    if has_new_machines {
        output::note("unfinished jobs are held until the files are back or given up");
    }
    output::note("no file is deleted until you run: remuda cluster resume-deletion");
    output::print(&format!("{}\n", backup.cluster))
}

/// Runs `remuda cluster resume-deletion`.
pub(super) fn resume_deletion(cluster: &ClusterArgs) -> Result<(), Failure> {
    let resume = Write { key: PAUSED_KEY.to_vec(), value: None };
    connect(cluster)?.transact(Vec::new(), vec![resume]).or_fail()?;
    output::print("files that no job and no name refers to will be deleted\n")
}
