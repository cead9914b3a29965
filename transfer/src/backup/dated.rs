//! The dated backups of one place, and the rule for how many stay.
//!
//! Each is one file below `blocks/`, named `NUMBER-SECONDS-INDEX.whole` or `.partial`. It has [`MAGIC`], its
//! [`Content`] and their digest. The rule is an empty file `COUNT.keep`. A place that keeps one backup has
//! none of these files, except after a partial backup. Release 0.5.0 recorded damage as an empty file with
//! `.damaged` behind a backup's name.

use std::fmt;
use std::str::FromStr;

use master::backup_file::Backup;
use node::display::date;
use proto::digest::Digest;
use proto::ids::{BlockId, LogIndex};
use proto::status::BlockKind;
use proto::time::Duration;
use remuda::remote::error::{Error, Result};
use serde::{Deserialize, Serialize};

use super::archive::Archive;
use super::place::{HasTurn, Place};
use super::vault::Files;

/// Uploads leave out files that begin like a state, because those hold secrets.
const MAGIC: &[u8] = node::keys::BACKUP_HEAD.as_bytes();

/// One backup of a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dated {
    /// It gives the order, since clocks jump.
    pub number: u64,
    /// Seconds since 1970.
    pub taken_s: u64,
    index: LogIndex,
    /// False if it lacks some data that the cluster missed at that time.
    pub is_whole: bool,
    /// True if a file that it needs is gone, or known to be damaged.
    pub is_damaged: bool,
    /// False for the newest whole backup, if that has only the place's `state`.
    pub(super) is_stored: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Content {
    pub(super) files: Files,
    /// The blocks in the archive that it needs. To find them again, a walk would have to read most packs.
    pub(super) blocks: Vec<BlockId>,
}

/// The value of `--at`.
#[derive(Clone, Debug)]
pub enum Choice {
    Number(u64),
    /// The newest whole backup up to the end of this day or minute. The text is the start of a [`date`].
    Until(String),
}

impl FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Choice, &'static str> {
        let time = text.trim_end_matches(" UTC").replace('T', " ");
        let shape = time.replace(|letter: char| letter.is_ascii_digit(), "0");
        match text.parse() {
            Ok(number) => Ok(Choice::Number(number)),
            Err(_) if shape == "0000-00-00" || shape == "0000-00-00 00:00" => {
                Ok(Choice::Until(time))
            }
            Err(_) => Err(
                "give a backup's number, or a time in UTC such as 2030-12-31 or 2030-12-31T23:59",
            ),
        }
    }
}

impl Dated {
    #[must_use]
    pub fn date(&self) -> String {
        date(Duration::from_secs(self.taken_s))
    }

    fn name(&self) -> String {
        let ending = if self.is_whole { "whole" } else { "partial" };
        format!("{}-{}-{}.{ending}", self.number, self.taken_s, self.index.0)
    }

    fn damage_mark(&self) -> String {
        format!("{}.damaged", self.name())
    }

    pub(super) fn is_name(name: &str) -> bool {
        Dated::of_name(name).is_some()
    }

    fn of_name(name: &str) -> Option<Dated> {
        let (stem, ending) = name.split_once('.')?;
        let mut numbers = stem.split('-').map_while(|text| text.parse().ok());
        let dated = Dated {
            number: numbers.next()?,
            taken_s: numbers.next()?,
            index: LogIndex(numbers.next()?),
            is_whole: ending == "whole",
            is_damaged: false,
            is_stored: true,
        };
        (dated.name() == name).then_some(dated)
    }

    fn has_state(&self, state: &Backup) -> bool {
        self.is_whole && self.taken_s == state.taken_s && self.index == state.index
    }

    /// Returns `None` if its file is damaged.
    pub(super) fn read(&self, place: &Place) -> Result<Option<Content>> {
        let decode = |bytes: Vec<u8>| {
            let (rest, digest) = bytes.split_last_chunk()?;
            if digest_of(rest) != *digest {
                return None;
            }
            let content = rest.strip_prefix(MAGIC)?;
            postcard::from_bytes(content).ok()
        };
        Ok(place.get(&self.name())?.and_then(decode))
    }

    fn write(&self, place: &Place, content: &Content, has_turn: HasTurn<'_>) -> Result<()> {
        let mut bytes = postcard::to_extend(content, MAGIC.to_vec())?;
        bytes.extend(digest_of(&bytes));
        place.put_in_turn(&self.name(), bytes, has_turn)
    }
}

impl fmt::Display for Dated {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "backup {} of {}", self.number, self.date())
    }
}

fn digest_of(bytes: &[u8]) -> [u8; 16] {
    Digest::of(BlockKind::Content, bytes).to_uuid().to_le_bytes()
}

/// All backups of a place.
pub(super) struct Catalogue {
    place: Place,
    /// The oldest first.
    pub(super) backups: Vec<Dated>,
    /// The counts of the rule files. A kill may leave two.
    rules: Vec<u32>,
}

impl Catalogue {
    /// `newest` is the place's `state`.
    pub(super) fn read(place: &Place, newest: Option<&Backup>) -> Result<Catalogue> {
        let names = Vec::from_iter(place.list()?.into_keys());
        let mut catalogue = Catalogue {
            place: place.clone(),
            backups: names.iter().filter_map(|name| Dated::of_name(name)).collect(),
            rules: names
                .iter()
                .filter_map(|name| name.strip_suffix(".keep")?.parse().ok())
                .collect(),
        };
        catalogue.backups.sort();
        for dated in &mut catalogue.backups {
            dated.is_damaged = names.contains(&dated.damage_mark());
        }
        if let Some(state) = newest
            && !catalogue.backups.iter().any(|dated| dated.has_state(state))
        {
            catalogue.add(state, true);
        }
        Ok(catalogue)
    }

    pub(super) fn find(&self, choice: &Choice) -> Result<Dated> {
        let found = self.backups.iter().rev().find(|dated| match choice {
            Choice::Number(number) => dated.number == *number,
            Choice::Until(time) => dated.is_whole && dated.date().get(..time.len()) <= Some(time),
        });
        found.copied().ok_or_else(|| {
            Error::Invalid("no backup fits --at".into())
                .hint("`remuda cluster read PLACE` lists them")
        })
    }

    /// Forgets the recorded damage. The caller has verified the archive, which thus knows better.
    pub(super) fn remove_marks(&mut self) -> Result<()> {
        for dated in self.backups.iter_mut().filter(|dated| dated.is_damaged) {
            self.place.remove(&dated.damage_mark())?;
            dated.is_damaged = false;
        }
        Ok(())
    }

    /// Finds the backups whose own file is damaged, or whose blocks the archive lacks.
    pub(super) fn find_damage(&mut self, archive: &Archive) -> Result<()> {
        for dated in self.backups.iter_mut().filter(|dated| dated.is_stored) {
            let content = dated.read(&self.place)?;
            dated.is_damaged |= content.is_none_or(|content| {
                content.blocks.iter().any(|block| !archive.is_readable(*block))
            });
        }
        Ok(())
    }

    /// Returns how many whole backups stay.
    pub(super) fn kept_count(&self) -> u32 {
        self.rules.iter().copied().fold(1, u32::max)
    }

    /// The place remembers the rule, so that a backup by hand deletes none that the nightly ones keep.
    pub(super) fn set_kept_count(&mut self, count: u32) -> Result<()> {
        if count > 1 && !self.rules.contains(&count) {
            self.place.put(&format!("{count}.keep"), Vec::new())?;
        }
        for old in self.rules.iter().filter(|old| **old != count) {
            self.place.remove(&format!("{old}.keep"))?;
        }
        self.rules = vec![count];
        Ok(())
    }

    /// Lists a newer backup, which has no file yet.
    pub(super) fn add(&mut self, state: &Backup, is_whole: bool) {
        self.backups.push(Dated {
            number: self.backups.last().map_or(1, |last| last.number + 1),
            taken_s: state.taken_s,
            index: state.index,
            is_whole,
            is_damaged: false,
            is_stored: false,
        });
    }

    /// Gives the newest backup its file, unless it has one.
    pub(super) fn store_newest(
        &mut self,
        content: impl FnOnce() -> Result<Content>,
        has_turn: HasTurn<'_>,
    ) -> Result<()> {
        if let Some(newest) = self.backups.last_mut().filter(|newest| !newest.is_stored) {
            newest.write(&self.place, &content()?, has_turn)?;
            newest.is_stored = true;
        }
        Ok(())
    }

    /// Deletes the backups that the newest one displaces. A partial one displaces only other partial ones.
    /// Damaged ones stay only if there is room beside the good ones.
    pub(super) fn trim(&mut self) -> Result<()> {
        let Some(newest) = self.backups.pop() else { return Ok(()) };
        let room = if newest.is_whole { self.kept_count() as usize - 1 } else { usize::MAX };
        let whole = self.backups.iter().copied().filter(|dated| dated.is_whole);
        let mut kept = Vec::from_iter(whole.rev());
        kept.sort_by_key(|dated| dated.is_damaged);
        kept.truncate(room);
        kept.sort();
        let displaced =
            self.backups.iter().filter(|dated| dated.is_stored && !kept.contains(dated));
        let marks = displaced.clone().filter(|dated| dated.is_damaged).map(Dated::damage_mark);
        for name in marks.chain(displaced.map(Dated::name)) {
            self.place.remove(&name)?;
        }
        self.backups = kept;
        self.backups.push(newest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_chooses_the_newest_whole_backup_up_to_its_end() {
        let names = ["1-60-1.whole", "2-86399-2.whole", "3-86400-3.whole", "4-86460-4.partial"];
        let catalogue = Catalogue {
            place: Place::Folder("unused".into()),
            backups: names.map(|name| Dated::of_name(name).unwrap()).into(),
            rules: Vec::new(),
        };
        for (text, number) in [
            ("1970-01-01", Some(2)),
            ("1970-01-01T00:01", Some(1)),
            ("1970-01-01 00:00 UTC", None),
            ("2030-12-31", Some(3)),
            ("4", Some(4)),
            ("5", None),
        ] {
            let found = catalogue.find(&text.parse().unwrap()).ok();
            assert_eq!(found.map(|dated| dated.number), number, "{text}");
        }
        assert!("1970-1-1".parse::<Choice>().is_err());
    }
}
