//! Groups items into tasks, leaves out those that are done, and fills in their commands.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::path::PathBuf;

use proto::limits::ARGUMENT_BYTES;
use terminal::failure::Failure;

use crate::command::functions;
use crate::command::numbers::{INDEX_VARIABLE, SEQ_VARIABLE};
use crate::command::placeholder::{Field, Item};
use crate::command::template::{Template, line_of};
use crate::items::sources::{Grouping, Items};
use crate::mirror::code_check::CodeCheck;
use crate::mirror::scripts::CommandCode;
use crate::resume::held::HeldStreams;
use crate::resume::journal::{History, Key};

/// A row of a job holds both a label and a command, and has the limit of an argument.
const LABEL_BYTES: usize = 1_000;
const COMMAND_BYTES: usize = ARGUMENT_BYTES - LABEL_BYTES;

/// The length at which `-X` begins another command. It leaves room for errors of the estimate.
const FILLED_BYTES: usize = COMMAND_BYTES - 4_096;

/// The most commands whose items `-X` holds back, to share them evenly.
const HELD_COMMANDS: usize = 8;

/// The items of a task, and its number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) number: u64,
    /// For a part of a task, its place among the others.
    pub(crate) position: usize,
    pub(crate) items: Vec<Item>,
}

#[derive(Debug, Default)]
pub(crate) struct Task {
    /// What it was made of, if it may have to be made again.
    pub(crate) group: Group,
    /// Its items, for people.
    pub(crate) label: Vec<u8>,
    /// Its `$REMUDA_INDEX`.
    pub(crate) index: u64,
    /// Its `{#}`.
    pub(crate) number: u64,
    pub(crate) keys: Vec<Key>,
    pub(crate) words: Vec<Vec<u8>>,
    /// True if its last word is text for bash.
    pub(crate) is_text: bool,
    /// The reason why it has no command.
    pub(crate) refusal: Option<String>,
    /// The values of its items, until a mirror has opened them, and then the files among them.
    pub(crate) values: Vec<Vec<u8>>,
    pub(crate) files: Vec<PathBuf>,
    /// The exported functions that its items name, which may be commands.
    pub(crate) functions: Vec<(String, OsString)>,
    /// Set if an earlier run has done it, but could not print it yet.
    pub(crate) held: Option<HeldStreams>,
    /// The tasks of that kind which come next.
    pub(crate) followers: Vec<Task>,
}

pub(crate) struct Tasks {
    pub(crate) template: Template,
    pub(crate) history: History,
    pub(crate) slot_count: usize,
    /// True if tasks run in a mirror of this machine's files.
    pub(crate) has_mirror: bool,
    /// True if the first value of an item is a number of `--array`, which scripts read as a variable.
    pub(crate) has_array: bool,
    /// True if the command reads [`INDEX_VARIABLE`], so that an item at another place is another task.
    pub(crate) uses_index: bool,
    /// True if a task may be left to another run, and come back by `returned`.
    pub(crate) keeps_groups: bool,
    pub(crate) returned: VecDeque<Group>,
    /// True if this process has exported functions, which the workers lack.
    pub(crate) sends_functions: bool,
    /// Set if the items are commands or scripts that run on a cluster.
    pub(crate) code_check: Option<CodeCheck>,
    items: std::iter::Fuse<Items>,
    grouping: Grouping,
    /// The items that `-X` has read ahead, each with its bytes in a command.
    ahead: VecDeque<(Item, usize)>,
    /// The most items of a task of `-X`, once it is known for those.
    share: usize,
    task_count: u64,
}

impl Group {
    pub(crate) fn label(&self) -> Vec<u8> {
        Vec::from_iter(self.items.iter().flat_map(Item::all)).join(&b' ')
    }

    /// Returns a part for each key. A task has one key, or one for each item.
    pub(crate) fn split(self, key_count: usize) -> Vec<Group> {
        if key_count == 1 {
            return vec![self];
        }
        let part = |(position, item)| Group { number: self.number, position, items: vec![item] };
        self.items.into_iter().enumerate().map(part).collect()
    }

    /// Puts the parts of each task together, in the order of the tasks.
    pub(crate) fn joined(mut parts: Vec<Group>) -> Vec<Group> {
        parts.sort_by_key(|part| (part.number, part.position));
        let mut groups = Vec::<Group>::new();
        for part in parts {
            match groups.last_mut().filter(|last| last.number == part.number) {
                Some(last) => last.items.extend(part.items),
                None => groups.push(part),
            }
        }
        groups
    }
}

impl Task {
    pub(crate) fn short_label(&self) -> &[u8] {
        &self.label[..self.label.len().min(LABEL_BYTES)]
    }
}

impl Tasks {
    pub(crate) fn new(items: Items, template: Template, grouping: Grouping) -> Tasks {
        Tasks {
            template,
            history: History::default(),
            slot_count: launch::dev::core_count() as usize,
            has_mirror: false,
            has_array: false,
            uses_index: false,
            keeps_groups: false,
            returned: VecDeque::new(),
            sends_functions: false,
            code_check: None,
            items: items.fuse(),
            grouping,
            ahead: VecDeque::new(),
            share: 0,
            task_count: 0,
        }
    }

    fn next_task(&mut self) -> Result<Option<Task>, Failure> {
        if let Some(Group { number, mut items, .. }) = self.returned.pop_front() {
            self.task_count = number;
            let keys = self.undone_keys(&mut items);
            return Ok(Some(self.task_of(items, keys)));
        }
        loop {
            let mut items: Vec<Item> = match self.grouping {
                Grouping::Count(count) => {
                    self.items.by_ref().take(count.max(1)).collect::<Result<_, _>>()?
                }
                Grouping::Fill => self.fitting_items()?,
            };
            if items.is_empty() {
                return Ok(None);
            }
            self.task_count += 1;
            let keys = self.undone_keys(&mut items);
            if !keys.is_empty() {
                return Ok(Some(self.task_of(items, keys)));
            }
        }
    }

    pub(crate) fn has_numbered_tasks(&self) -> bool {
        self.uses_index
            || self.template.uses(|field| matches!(field, Field::TaskNumber | Field::Index))
    }

    fn undone_keys(&mut self, items: &mut Vec<Item>) -> Vec<Key> {
        // Another run may group these items in another way.
        if self.grouping == Grouping::Fill && !self.has_numbered_tasks() {
            let mut keys = Vec::new();
            items.retain(|item| {
                let key = self.template.key_of(std::slice::from_ref(item), 0);
                let is_undone = !self.history.take(key);
                keys.extend(is_undone.then_some(key));
                is_undone
            });
            return keys;
        }
        let key = self.template.key_of(items, self.task_count);
        // An item may be a command itself.
        let is_in_item = items.iter().flat_map(Item::all).any(names_index);
        let key =
            if self.has_numbered_tasks() || is_in_item { key.at(self.task_count) } else { key };
        Vec::from_iter((!self.history.take(key)).then_some(key))
    }

    fn task_of(&mut self, items: Vec<Item>, keys: Vec<Key>) -> Task {
        let group = Group { number: self.task_count, position: 0, items };
        let held = self.history.take_held(&keys);
        let mut task = Task {
            label: group.label(),
            index: group.number - 1,
            number: group.number,
            keys,
            held,
            ..Task::default()
        };
        if self.keeps_groups {
            task.group = group.clone();
        }
        let mut items = group.items;
        if task.held.is_some() {
            return task;
        }
        if self.has_array
            && let Ok(number) = String::from_utf8_lossy(&items[0].values[0]).parse()
        {
            task.index = number;
        }
        if self.grouping == Grouping::Count(0) {
            items.clear();
        }
        if self.has_mirror {
            task.values = items.iter().flat_map(Item::all).map(<[u8]>::to_vec).collect();
        }
        match self.template.fill(&items, self.task_count) {
            Err(why) => task.refusal = Some(why),
            Ok(filled) if filled.byte_count() > COMMAND_BYTES => {
                task.refusal = Some(format!("the command is longer than {COMMAND_BYTES} bytes"));
            }
            Ok(filled)
                if let Some(check) = &self.code_check
                    && let Err(failure) = check.of_command(&CommandCode::of(&filled.words)) =>
            {
                task.refusal = Some(failure.text().to_owned());
            }
            Ok(filled) => {
                task.words = filled.words;
                task.is_text = filled.is_text;
            }
        }
        if self.sends_functions {
            task.functions.extend(functions::named_in(vec![task.label.clone()]));
        }
        task
    }

    fn fitting_items(&mut self) -> Result<Vec<Item>, Failure> {
        let fixed_bytes = self.bytes_of(&[]);
        if self.ahead.is_empty() {
            let mut held_bytes = 0;
            while held_bytes < FILLED_BYTES * HELD_COMMANDS
                && let Some(item) = self.items.next().transpose()?
            {
                // Each of its words also needs a blank, which a single item does not show.
                let twice = [item.clone(), item.clone()];
                let bytes = self.bytes_of(&twice).saturating_sub(self.bytes_of(&twice[1..])).max(1);
                held_bytes += bytes;
                self.ahead.push_back((item, bytes));
            }
            // In other groups, the items that are done would run again.
            let earlier_count =
                if self.has_numbered_tasks() { self.history.slot_count } else { None };
            self.share = self.ahead.len().div_ceil(earlier_count.unwrap_or(self.slot_count));
        }
        if let Some(count) = self.held_count_ahead() {
            return Ok(self.ahead.drain(..count).map(|(item, _)| item).collect());
        }
        let mut items = Vec::new();
        let mut total_bytes = fixed_bytes;
        while items.len() < self.share
            && (items.is_empty() || self.held_count_ahead().is_none())
            && let Some((item, bytes)) = self
                .ahead
                .pop_front_if(|(_, bytes)| items.is_empty() || total_bytes + *bytes <= FILLED_BYTES)
        {
            total_bytes += bytes;
            items.push(item);
        }
        Ok(items)
    }

    /// Returns how many of the next items make up a task whose output an earlier run has held back, with the
    /// done items among them. In any other order, its items run again.
    fn held_count_ahead(&self) -> Option<usize> {
        if !self.history.holds_any() {
            return None;
        }
        let keys =
            self.ahead.iter().map(|(item, _)| self.template.key_of(std::slice::from_ref(item), 0));
        let mut keys = (1..).zip(keys);
        let (mut count, first) = keys.next()?;
        let mut undone = keys.filter(|(_, key)| !self.history.is_done(*key));
        for wanted in self.history.held_with(first)? {
            (count, _) = undone.next().filter(|(_, key)| key == wanted)?;
        }
        Some(count)
    }

    fn bytes_of(&self, items: &[Item]) -> usize {
        self.template.fill(items, self.task_count).map_or(0, |filled| filled.byte_count())
    }
}

impl Template {
    /// The filled command counts too, because `{#}` and the names of columns decide what the values mean.
    fn key_of(&self, items: &[Item], task_number: u64) -> Key {
        let filled = self.fill(items, task_number).unwrap_or_default();
        // The line is the same whether or not a shell starts it, which may depend on a script's text.
        let line = line_of(&filled.words, filled.is_text);
        Key::of(items.iter().flat_map(Item::all).chain([&line[..]]))
    }
}

impl Iterator for Tasks {
    type Item = Result<Task, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_task().transpose()
    }
}

fn names_index(text: &[u8]) -> bool {
    let has = |name: &&str| text.windows(name.len()).any(|part| part == name.as_bytes());
    [INDEX_VARIABLE, SEQ_VARIABLE].iter().any(has)
}
