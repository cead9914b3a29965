//! Makes a backup, and brings its files back.

use std::collections::BTreeSet;

use client::Client;
use client::logic::check::{Checkup, Harm, Harmed, examples};
use master::backup_file::Backup;
use node::clock::time_of_day;
use proto::ids::LogIndex;
use proto::keepers::Keepers;
use remuda::admin::backup::{await_turn, fetch_state, with_hold};
use remuda::remote::error::{Error, Result};
use remuda::view::LastBackup;

use super::archive::Archive;
use super::dated::{Catalogue, Content, Dated};
use super::files::{Copied, Tally};
use super::place::{Address, HasTurn, Place, check_turn};
use super::reading::Walk;
use super::state::{SavedState, Written, new_files, state_in};
use super::vault::Files;
use crate::patience::check_interruption;

const UNCHANGED: &str = "the backup is not complete; an earlier one in this place stays as it was";

/// Hears how far the copying of blocks is. It is dropped after the last.
pub type Progress = Box<dyn FnMut(Tally)>;

#[derive(Clone, Copy, Debug)]
pub struct FileOptions {
    /// True to read the blocks that are there already.
    pub verifies: bool,
    /// A new rule for how many whole backups stay.
    pub kept_count: Option<u32>,
}

/// A backup with files.
#[derive(Debug)]
pub struct Saved {
    pub written: Written,
    /// The blocks that were new.
    pub tally: Tally,
    /// An error if the cluster misses data, even if the backup has it.
    pub outcome: Result<()>,
}

/// A backup whose blocks are durable, and whose state is not yet.
struct Prepared {
    backup: Backup,
    copied: Copied,
    /// The names and jobs with blocks that neither the cluster nor the archive has.
    incomplete: Vec<Harmed>,
    /// The files of the newest whole backup so far.
    old: Files,
    catalogue: Catalogue,
}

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
        // A hold pauses garbage collection.
        let backup = with_hold(client, || fetch(client))?;
        let old = self.place.read_newest()?;
        self.refuse_other(&old, &backup)?;
        let (files, written) = new_files(client, &backup, note)?;
        self.place.replace_newest(&files, &|| true)?;
        self.announce(client, &self.record(&backup, false), &old, note);
        Ok(written)
    }

    /// Saves the state and the files. `begin` is called once the backup has its turn.
    pub fn save_with_files(
        &self,
        client: &Client,
        options: FileOptions,
        begin: impl FnOnce() -> Result<Progress>,
        note: &mut dyn FnMut(&str),
    ) -> Result<Saved> {
        let lock = await_turn(client, note)?;
        let has_turn = || lock.token().is_some() && check_interruption().is_ok();
        self.place.remove_unfinished(Dated::is_name)?;
        let mut archive = Archive::open(&self.place, options.verifies)?;
        let progress = begin()?;
        let prepared =
            with_hold(client, || self.prepare(client, &mut archive, progress, &has_turn));
        let saved = match prepared {
            Ok(prepared) => self.finish(client, prepared, options, &mut archive, &has_turn, note),
            Err(error) => {
                note(UNCHANGED);
                Err(error)
            }
        };
        report_damage(&archive, note);
        saved
    }

    fn prepare(
        &self,
        client: &Client,
        archive: &mut Archive,
        mut progress: Progress,
        has_turn: HasTurn<'_>,
    ) -> Result<Prepared> {
        let backup = fetch(client)?;
        let old = self.place.read_newest()?;
        self.refuse_other(&old, &backup)?;
        let catalogue = Catalogue::read(&self.place, state_in(&old).as_ref())?;
        // The only backup so far may be a partial one, which is not the place's `state`.
        if old.is_empty()
            && let Some(first) = catalogue.backups.last()
            && let Some(content) = first.read(&self.place)?
        {
            self.refuse_other(&content.files, &backup)?;
        }
        let keepers = backup.keepers().map_err(Error::Failed)?;
        if archive.packs.iter().any(|pack| pack.is_left_over) {
            archive.keep_what_is_there(client, &keepers)?;
            // Keys that may not delete still make backups.
            _ = archive.drop_left_over(has_turn);
        }
        let copied = archive.save(client, &keepers, &mut progress)?;
        let missed = copied.checkup.harmed.iter().filter(|harmed| harmed.harm != Harm::Lacking);
        let missed = Keepers { keepers: missed.map(|it| it.keeper.clone()).collect(), ..keepers };
        let incomplete = lacking_in(archive, &missed, &copied.checkup)?;
        archive.complete()?;
        Ok(Prepared { backup, copied, incomplete, old, catalogue })
    }

    /// Writes the state, and deletes what the new backup displaces.
    fn finish(
        &self,
        client: &Client,
        prepared: Prepared,
        options: FileOptions,
        archive: &mut Archive,
        has_turn: HasTurn<'_>,
        note: &mut dyn FnMut(&str),
    ) -> Result<Saved> {
        let Prepared { backup, copied: Copied { tally, checkup }, incomplete, old, mut catalogue } =
            prepared;
        let is_whole = !incomplete.iter().any(Harmed::is_missing);
        let (files, written) = new_files(client, &backup, note)?;
        check_turn(has_turn)?;
        if options.verifies {
            catalogue.remove_marks()?;
        }
        if let Some(count) = options.kept_count {
            catalogue.set_kept_count(count)?;
        }
        let keeps_older = !is_whole || catalogue.kept_count() > 1;
        if keeps_older {
            catalogue.store_newest(|| content_of(&old, archive), has_turn)?;
        }
        catalogue.find_damage(archive)?;
        catalogue.add(&backup, is_whole);
        if keeps_older {
            let needed = || archive.needed_blocks().map(|(block, _)| block).collect();
            catalogue.store_newest(
                || Ok(Content { files: files.clone(), blocks: needed() }),
                has_turn,
            )?;
        }
        if is_whole {
            self.place.replace_newest(&files, has_turn)?;
            self.announce(client, &self.record(&backup, true), &old, note);
        } else if let Some(partial) = catalogue.backups.last() {
            note(&format!(
                "{partial} lacks data of {}. It has all else, for --at {}. The last whole backup stays as it was",
                examples(incomplete.iter()),
                partial.number
            ));
        }
        let given_up = examples(incomplete.iter().filter(|harmed| harmed.harm == Harm::GivenUp));
        if !given_up.is_empty() {
            note(&format!("the backup lacks data that was given up: {given_up}"));
        }
        if let Err(error) = clean_up(client, &mut catalogue, archive, &incomplete, has_turn) {
            note(&format!("the backup is saved, but blocks of earlier ones stay: {error}"));
        }
        let outcome = refuse_missing(&checkup, "the cluster misses")
            .and_then(|()| refuse_damage(&catalogue, archive));
        Ok(Saved { written, tally, outcome })
    }

    fn record(&self, backup: &Backup, has_files: bool) -> LastBackup {
        let place = match &self.place {
            Place::Folder(folder) => std::path::absolute(folder).unwrap_or_else(|_| folder.clone()),
            Place::S3(_) => self.name.to_owned(),
        };
        LastBackup { taken_s: backup.taken_s, has_files, place: place.display().to_string() }
    }

    /// Tells the cluster of a whole backup, for `health` and the metrics.
    fn announce(&self, client: &Client, new: &LastBackup, old: &Files, note: &mut dyn FnMut(&str)) {
        let earlier = LastBackup::read(client).unwrap_or_default();
        if old.is_empty() && earlier.iter().any(|earlier| earlier.place == new.place) {
            note(&format!(
                "the last backup in {} was gone, so this is a new one: is its disk mounted?",
                self.name.display()
            ));
        }
        if let Err(error) = new.write(client) {
            note(&format!("the backup is saved, but `remuda health` will not know it: {error}"));
        }
    }
}

/// Returns the findings of the cluster on those keepers whose data the archive cannot complete.
fn lacking_in(archive: &mut Archive, missed: &Keepers, found: &Checkup) -> Result<Vec<Harmed>> {
    let lacking = archive.keep_all(missed)?.harmed;
    let lacking = BTreeSet::from_iter(lacking.iter().map(|harmed| harmed.keeper.to_string()));
    let incomplete = found.harmed.iter().filter(|it| lacking.contains(&it.keeper.to_string()));
    Ok(incomplete.cloned().collect())
}

/// Returns the content for a backup that has only the place's `state`, and so no list of its blocks.
fn content_of(files: &Files, archive: &Archive) -> Result<Content> {
    let state = state_in(files).ok_or_else(|| Error::Failed("the last state is damaged".into()))?;
    let Walk { checkup, mut blocks } = archive.survey(&state.keepers().map_err(Error::Failed)?)?;
    if checkup.harmed.iter().any(|harmed| harmed.hides_more) {
        // Behind a lost folder, any block may be one of its files.
        blocks.extend(archive.blocks.keys());
    }
    if checkup.missing().next().is_none() {
        // Data that was given up does not make it damaged.
        blocks.retain(|block| archive.is_readable(*block));
    }
    Ok(Content { files: files.clone(), blocks: blocks.into_iter().collect() })
}

fn clean_up(
    client: &Client,
    catalogue: &mut Catalogue,
    archive: &mut Archive,
    incomplete: &[Harmed],
    has_turn: HasTurn<'_>,
) -> Result<()> {
    if has_turn() {
        catalogue.trim()?;
    }
    // Behind a lost folder, any pack may have the last copies of its files.
    if incomplete.iter().any(|harmed| harmed.hides_more) || !has_turn() {
        return Ok(());
    }
    let mut lacks_blocks = !incomplete.is_empty();
    for older in catalogue.backups.iter().rev().skip(1) {
        let Some(Content { blocks, .. }) = older.read(&archive.place)? else {
            return Err(Error::Failed(format!("{older} is damaged")));
        };
        for block in blocks {
            lacks_blocks |= !archive.keep(block, 0);
        }
    }
    archive.prune(client, lacks_blocks, has_turn)
}

fn refuse_damage(catalogue: &Catalogue, archive: &Archive) -> Result<()> {
    let text = if let Some(pack) = archive.unrepaired() {
        format!("a backup needs blocks/{pack}, which is damaged, and the cluster cannot replace it")
    } else if let Some(older) = catalogue.backups.iter().find(|dated| dated.is_damaged) {
        format!("the new backup is whole, but {older} needs a damaged file")
    } else {
        return Ok(());
    };
    Err(Error::Failed(text).hint("`remuda cluster read PLACE` lists what can be restored"))
}

/// Stores the blocks again that the cluster misses. Returns those that are back, and an error if some
/// are still missing.
pub fn refill(
    address: Address<'_>,
    client: &Client,
    mut progress: Progress,
    note: &mut dyn FnMut(&str),
) -> Result<(Tally, Result<()>)> {
    let place = Place::open(address)?;
    // A refill needs no state, so a damaged one must not stop it.
    if let Err(error) = place.check_key() {
        note(&error.to_string());
    }
    let mut archive = Archive::open(&place, false)?;
    let (keepers, may_report) = client.keepers()?;
    if archive.packs.is_empty() {
        return Err(Error::Invalid(format!("{} holds no files", address.folder.display()))
            .hint("only `remuda cluster backup --files` saves them"));
    } else if keepers.storage.is_empty() {
        return Err(
            Error::Failed("the cluster has no storage node".into()).hint("start them first")
        );
    }
    let copied = archive.refill(client, &keepers, &mut progress)?;
    if may_report {
        client.report_checkup(&keepers, &copied.checkup)?;
    }
    report_damage(&archive, note);
    Ok((copied.tally, refuse_missing(&copied.checkup, "this backup lacks")))
}

fn refuse_missing(checkup: &Checkup, who: &str) -> Result<()> {
    match examples(checkup.missing()) {
        names if names.is_empty() => Ok(()),
        names => Err(Error::Failed(format!("{who} data of {names}")).hint("see: remuda check")),
    }
}

/// Tells the user and later commands of the damaged packs.
fn report_damage(archive: &Archive, note: &mut dyn FnMut(&str)) {
    for name in &archive.damaged {
        note(&format!("blocks/{name} in the backup is damaged"));
    }
    if let Err(error) = archive.mark_damaged() {
        note(&format!("cannot record the damage, so the next backup needs --verify: {error}"));
    }
}
