//! Reads the masters' state and key of a backup, and makes those of a new one.

use std::path::Path;

use client::Client;
use master::backup_file::Backup;
use node::keys::{KeyFile, NODE_FILE};
use proto::access::key_of;
use proto::ids::LogIndex;
use remuda::remote::error::{Error, Result};

use super::archive::Archive;
use super::dated::{Catalogue, Choice, Dated};
use super::place::{Address, Place, STATE_FILE};
use super::reading::BlockReader;
use super::vault::Files;

/// The masters' state that a backup has written.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    pub byte_count: u64,
    pub index: LogIndex,
}

/// What can be restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Whole,
    /// All but some data that the cluster missed at that time.
    Partial,
    Damaged,
    /// Only the masters' state.
    WithoutFiles,
}

/// The masters' states in one place.
pub struct SavedState<'a> {
    pub(super) name: &'a Path,
    pub(super) place: Place,
}

impl<'a> SavedState<'a> {
    pub fn open(address: Address<'a>) -> Result<SavedState<'a>> {
        let place = Place::open(address)?;
        place.check_key()?;
        Ok(SavedState { name: address.folder, place })
    }

    /// Keys that may not list the place cannot have made a backup with files.
    #[must_use]
    pub fn has_files(&self) -> bool {
        Archive::exists(&self.place).unwrap_or(false)
    }

    /// Lists the backups, the oldest first. It finds the damage that shows without reading all packs.
    pub fn list(&self) -> Result<Vec<(Dated, Condition)>> {
        let newest = state_in(&self.place.read_newest()?);
        let archive = Archive::open(&self.place, false)?;
        let mut catalogue = Catalogue::read(&self.place, newest.as_ref())?;
        catalogue.find_damage(&archive)?;
        let mut listed = Vec::new();
        for mut dated in catalogue.backups {
            if !dated.is_stored
                && let Some(newest) = &newest
            {
                let walk = archive.survey(&newest.keepers().map_err(Error::Failed)?)?;
                dated.is_damaged = walk.checkup.missing().next().is_some();
            }
            let condition = match (dated.is_damaged, dated.is_whole) {
                (true, _) if !dated.is_stored && archive.names.is_empty() => {
                    Condition::WithoutFiles
                }
                (true, _) => Condition::Damaged,
                (false, true) => Condition::Whole,
                (false, false) => Condition::Partial,
            };
            listed.push((dated, condition));
        }
        Ok(listed)
    }

    pub fn block_reader(&self) -> Result<BlockReader> {
        BlockReader::open(&self.place)
    }

    /// Returns the state of a backup, and the key of a master if it has one. Without a choice, that is the
    /// newest whole backup.
    pub fn read(&self, choice: Option<&Choice>) -> Result<(Backup, Option<KeyFile>)> {
        let files = match choice {
            Some(choice) => self.files_of(choice)?,
            None => self.place.read_newest()?,
        };
        let unusable = |why: &str| {
            let others = Catalogue::read(&self.place, None);
            let hint = if others.is_ok_and(|catalogue| !catalogue.backups.is_empty()) {
                "choose another backup with --at; `remuda cluster read PLACE` lists them"
            } else {
                "a backup writes this file last, so an interrupted first one has none"
            };
            Error::Invalid(why.into()).at(self.name.join(STATE_FILE).display()).hint(hint)
        };
        let state = files.get(STATE_FILE).ok_or_else(|| unusable("No such file or directory"))?;
        let backup = Backup::decode(state).map_err(unusable)?;
        let key = files.get(NODE_FILE).map(|bytes| KeyFile::decode(bytes)).transpose();
        Ok((backup, key.map_err(|error| Error::cannot("read the key", &error))?))
    }

    fn files_of(&self, choice: &Choice) -> Result<Files> {
        // The newest state may be the very thing that is damaged.
        let newest = self.place.read_newest().unwrap_or_default();
        let catalogue = Catalogue::read(&self.place, state_in(&newest).as_ref())?;
        let chosen = catalogue.find(choice)?;
        if !chosen.is_stored {
            return Ok(newest);
        }
        let content = chosen.read(&self.place)?;
        Ok(content.ok_or_else(|| Error::Failed(format!("{chosen} is damaged")))?.files)
    }

    /// Fails unless `old` are no files, or those of an older backup of the same cluster.
    pub(super) fn refuse_other(&self, old: &Files, backup: &Backup) -> Result<()> {
        let (what, hint) = match state_in(old) {
            Some(old) if old.cluster != backup.cluster => ("other data", "choose an empty folder"),
            Some(old) if backup.is_restored_behind(&old) => (
                "a newer backup than the one that this cluster was restored from",
                "choose another place, or accept the loss: remuda cluster resume-deletion",
            ),
            None if !old.is_empty() => (
                "other data, or a damaged state",
                "choose an empty folder; if only its file `state` is damaged, remove that",
            ),
            _ => return Ok(()),
        };
        Err(Error::Invalid(format!("{} holds {what}", self.name.display())).hint(hint))
    }
}

pub(super) fn state_in(files: &Files) -> Option<Backup> {
    Backup::decode(files.get(STATE_FILE)?).ok()
}

/// Returns the files of a new backup. They include the client's key if that is a master's.
pub(super) fn new_files(
    client: &Client,
    backup: &Backup,
    note: &mut dyn FnMut(&str),
) -> Result<(Files, Written)> {
    let state = backup.encode();
    let written = Written { byte_count: state.len() as u64, index: backup.index };
    let mut files = Files::from([(STATE_FILE.to_owned(), state)]);
    let Some(own) = client.credentials() else { return Ok((files, written)) };
    let nodes = client.nodes()?;
    if let Some(master) = nodes.iter().find(|node| key_of(&node.address) == Some(own.key.public()))
    {
        let file = KeyFile { addresses: vec![master.address.clone()], key: Some(own.key.clone()) };
        files.insert(NODE_FILE.to_owned(), file.encode()?);
        note("the backup holds a master's key: keep it secret");
    } else {
        note(
            "the backup holds no master's key, so a restore changes the masters' address for \
             everybody; to avoid that, run it on a master with --cluster DATA_FOLDER",
        );
    }
    Ok((files, written))
}
