//! Reads the items after `:::`, with which `remuda submit` takes a command of `remuda run`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use super::reading;
use crate::command::{Command, Program};
use crate::error::{Error, Result};
use crate::rows::{Columns, Items, list};

const MARKS: [&str; 4] = [":::", "::::", ":::+", "::::+"];

pub fn is_mark(word: &OsStr) -> bool {
    MARKS.iter().any(|mark| word == *mark)
}

impl Command {
    /// Works like [`Command::set_words`], for words that may end with items.
    pub(super) fn set_words_and_items(
        &mut self,
        script: Option<Vec<u8>>,
        words: &[OsString],
    ) -> Result<()> {
        let (typed, sources) =
            words.split_at(words.iter().take_while(|word| !is_mark(word)).count());
        if sources.is_empty() {
            self.set_words(script, words);
            return Ok(());
        }
        let runs_items =
            |word: &OsString| ["parallel", "remuda"].iter().any(|it| Path::new(word).ends_with(it));
        if typed.iter().any(runs_items) {
            return Err(Error::invalid("::: may give items to this job, or to its program")
                .with_hint("for the program, write the command as sh -c '…'"));
        }
        self.items = read_sources(sources)?;
        let header = Vec::from_iter((1..=self.item_width()).map(|number| number.to_string()));
        let typed = Vec::from_iter(typed.iter().map(|word| word.as_bytes().to_vec()));
        let typed = Columns::of(&header).command_of_items(typed, script.is_some())?;
        self.program = Program::Missing;
        self.set_words(script, &Vec::from_iter(typed.into_iter().map(OsString::from_vec)));
        Ok(())
    }

    /// Returns the number of values that the sources give each task.
    pub(crate) fn item_width(&self) -> usize {
        self.items.iter().map(|items| items.first().map_or(1, Vec::len)).sum()
    }
}

fn read_sources(words: &[OsString]) -> Result<Vec<Items>> {
    let mut all = Vec::<Items>::new();
    for source in words.chunk_by(|_, next| !is_mark(next)) {
        let mark = source[0].as_bytes();
        let words = &source[1..];
        let mut lists = Vec::new();
        if mark.starts_with(b"::::") && !words.is_empty() {
            for path in words {
                let (lines, _) = list::read_into_memory(reading::list("::::", path.as_ref())?)?;
                lists.push(Vec::from_iter(lines.lines().map(<[u8]>::to_vec)));
            }
        } else {
            lists.push(words.iter().map(|word| word.as_bytes().to_vec()).collect());
        }
        for values in lists {
            if values.is_empty() {
                return Err(Error::invalid("a list of items is empty, so there is no task"));
            } else if !mark.ends_with(b"+") {
                all.push(values.into_iter().map(|value| vec![value]).collect());
                continue;
            }
            let linked = all.last_mut().filter(|linked| linked.len() == values.len());
            let linked = linked
                .ok_or_else(|| Error::invalid(":::+ needs a list of the same length before it"))?;
            linked.iter_mut().zip(values).for_each(|(item, value)| item.push(value));
        }
    }
    Ok(all)
}
