//! Makes a backup, and brings its files back.

use client::Client;
use client::logic::check::{Harm, examples};
use master::backup_file::Backup;
use node::clock::time_of_day;
use proto::ids::LogIndex;
use remuda::admin::backup::{await_turn, fetch_state, has_holds, with_hold};
use remuda::remote::error::{Error, Result};

use super::archive::Archive;
use super::files::{Copied, Tally};
use super::place::Place;
use super::state::{Address, SavedState, Written};

const UNCHANGED: &str = "the backup is not complete; an earlier one in this place stays as it was";

/// Hears how far the copying of blocks is, and returns false to end it. It is dropped after the last.
pub type Progress = Box<dyn FnMut(Tally) -> bool>;

fn fetch(client: &Client) -> Result<Backup> {
    let taken_s = time_of_day().as_millis() / 1_000;
    let (piece, state) = fetch_state(client)?;
    let cluster = piece.cluster_uuid.into();
    let index = LogIndex(piece.index);
    Ok(Backup { cluster, index, log_time_us: piece.log_time_us, taken_s, state })
}

impl SavedState<'_> {
    /// Saves the masters' state alone.
    pub fn save(&self, client: &Client, note: &mut dyn FnMut(&str)) -> Result<Written> {
        if self.has_files() {
            let text = format!("{} holds a backup with files", self.name.display());
            return Err(Error::Invalid(text).hint("add --files, or choose another place"));
        }
        // A hold pauses garbage collection. Masters before format 4 have none.
        let backup =
            if has_holds(client)? { with_hold(client, || fetch(client)) } else { fetch(client) }?;
        self.refuse_other(&backup)?;
        self.replace(client, &backup, note)
    }

    /// Saves the state and the files. `begin` is called once the backup has its turn. Also returns
    /// the blocks that were new.
    pub fn save_with_files(
        &self,
        client: &Client,
        verifies: bool,
        begin: impl FnOnce() -> Result<Progress>,
        note: &mut dyn FnMut(&str),
    ) -> Result<(Written, Tally)> {
        if !has_holds(client)? {
            let text = "a backup with files needs data format 4".into();
            return Err(Error::Failed(text).hint("upgrade all masters"));
        }
        let lock = await_turn(client, note)?;
        let mut archive = Archive::open(self.place(), verifies)?;
        note_damaged(&archive, note);
        let progress = begin()?;
        let copied = with_hold(client, || {
            let backup = fetch(client)?;
            self.refuse_other(&backup)?;
            copy_files(client, &backup, &mut archive, progress).map(|copied| (backup, copied))
        });
        let (backup, Copied { tally, checkup }) = copied.inspect_err(|_| note(UNCHANGED))?;
        let written = self.replace(client, &backup, note)?;
        let given_up =
            examples(checkup.harmed.iter().filter(|harmed| harmed.harm == Harm::GivenUp));
        if !given_up.is_empty() {
            note(&format!("the backup may lack data that was given up: {given_up}"));
        }
        // A damaged pack may have the last copies of lost files, and behind a lost tree, any pack may.
        let knows_needed_packs = (given_up.is_empty() || archive.damaged.is_empty())
            && checkup.harmed.iter().all(|harmed| !harmed.hides_more);
        if let Err(error) = archive.prune(|| knows_needed_packs && lock.token().is_some()) {
            note(&format!("the backup is whole, but blocks of earlier ones stay: {error}"));
        }
        Ok((written, tally))
    }
}

fn copy_files(
    client: &Client,
    backup: &Backup,
    archive: &mut Archive<'_>,
    mut progress: Progress,
) -> Result<Copied> {
    let keepers = backup.keepers().map_err(Error::Failed)?;
    let copied = archive.save(client, &keepers, &mut progress);
    let copied = copied.map_err(|error| {
        error.hint("if a block is missing or damaged, see: remuda check --verify")
    })?;
    refuse_missing(&copied, "the cluster misses")?;
    archive.complete()?;
    Ok(copied)
}

/// Stores the blocks again that the cluster misses. Returns those that are back, and an error if some
/// are still missing.
pub fn refill(
    address: Address<'_>,
    client: &Client,
    mut progress: Progress,
    note: &mut dyn FnMut(&str),
) -> Result<(Tally, Result<()>)> {
    let vault = address.vault()?;
    // A refill needs no state, but an unreadable one shows a wrong key.
    if let Some(vault) = &vault
        && let Err(error) = vault.read()
    {
        note(&error.to_string());
    }
    let mut archive =
        Archive::open(vault.as_ref().map_or(Place::Folder(address.folder), Place::S3), false)?;
    let (keepers, may_report) = client.keepers()?;
    if archive.is_empty() {
        return Err(Error::Invalid(format!("{} holds no files", address.folder.display()))
            .hint("only `remuda cluster backup --files` saves them"));
    } else if keepers.storage.is_empty() {
        return Err(
            Error::Failed("the cluster has no storage node".into()).hint("start them first")
        );
    }
    let copied = archive.refill(client, &keepers, &mut move |so_far| _ = progress(so_far))?;
    if may_report {
        client.report_checkup(&keepers, &copied.checkup)?;
    }
    note_damaged(&archive, note);
    Ok((copied.tally, refuse_missing(&copied, "this backup lacks")))
}

fn refuse_missing(copied: &Copied, who: &str) -> Result<()> {
    match examples(copied.checkup.missing()) {
        names if names.is_empty() => Ok(()),
        names => Err(Error::Failed(format!("{who} data of {names}")).hint("see: remuda check")),
    }
}

fn note_damaged(archive: &Archive<'_>, note: &mut dyn FnMut(&str)) {
    for name in &archive.damaged {
        note(&format!("blocks/{name} in the backup is damaged"));
    }
}
