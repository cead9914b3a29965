//! Makes one ordinary job of several tasks: a table with a column for each argument in which they differ.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use client::TaskList;
use proto::description::NUMBERING_VARIABLE;
use remuda::Command;

use crate::command::numbers::{ARRAY_VARIABLE, INDEX_VARIABLE, SEQ_VARIABLE};
use crate::command::template::{for_bash, line_of};
use crate::items::tasks::Task;

/// The first column, by which people know a task.
const ITEM: &str = "item";

/// With `is_slurm_array`, tasks also have their index where a script for Slurm reads it.
pub(crate) fn command_of(tasks: &mut [Task], is_slurm_array: bool) -> Command {
    // A job has one program.
    if tasks.iter().any(|task| task.is_text) {
        for task in tasks.iter_mut().filter(|task| !task.is_text) {
            task.words = for_bash(line_of(&task.words, false));
            task.is_text = true;
        }
    }
    // Under ssh, bash would read `~/.bashrc`, which may undo an active venv.
    for task in tasks.iter_mut().filter(|task| task.is_text) {
        task.words.insert(1, b"--norc".to_vec());
    }
    // The further numbers of a task, each minus `base`.
    let numbers = |task: &Task, base: u64| {
        let of_array = is_slurm_array.then_some((ARRAY_VARIABLE, task.index));
        let numbers = [(SEQ_VARIABLE, task.number)].into_iter().chain(of_array);
        numbers.map(move |(name, it)| format!("{name}={}", i128::from(it) - i128::from(base)))
    };
    let follows = |pair: &[Task]| {
        pair[0].index.checked_add(1) == Some(pair[1].index) && pair[0].number + 1 == pair[1].number
    };
    if tasks.windows(2).all(follows) {
        let mut command = with_table(tasks);
        let offsets = Vec::from_iter(numbers(&tasks[0], tasks[0].index));
        command.first_line_index(tasks[0].index).env(NUMBERING_VARIABLE, offsets.join(" "));
        return command;
    }
    // A job counts without gaps. After `--resume`, each task needs a further program to set its numbers.
    let with_variable = |task: &Task| {
        let mut words =
            vec![b"env".to_vec(), format!("{INDEX_VARIABLE}={}", task.index).into_bytes()];
        words.extend(numbers(task, 0).map(String::into_bytes));
        // `env` would take such a program for a variable.
        if task.words[0].contains(&b'=') {
            words.extend([b"nice".to_vec(), b"-n0".to_vec()]);
        }
        words.extend_from_slice(&task.words);
        Task { label: task.label.clone(), words, ..Task::default() }
    };
    let mut command = with_table(&Vec::from_iter(tasks.iter().map(with_variable)));
    // Only the worker knows the slot.
    command.env(NUMBERING_VARIABLE, "");
    command
}

fn with_table(tasks: &[Task]) -> Command {
    let first = &tasks[0].words;
    let mut command = Command::new(OsStr::from_bytes(&first[0]));
    let mut header = vec![ITEM.to_owned()];
    let mut positions = Vec::new();
    for (position, word) in first.iter().enumerate().skip(1) {
        if tasks.iter().all(|task| task.words[position] == task.short_label()) {
            command.arg(format!("{{{ITEM}}}"));
        // A worker would look for its own placeholders in an argument, but not in a column.
        } else if !word.contains(&b'{') && tasks.iter().all(|task| task.words[position] == *word) {
            command.arg(OsStr::from_bytes(word));
        } else {
            let name = if first[position - 1] == b"-c" && position <= 3 {
                "code".to_owned()
            } else {
                format!("argument{position}")
            };
            command.arg(format!("{{{name}}}"));
            header.push(name);
            positions.push(position);
        }
    }
    let row = |task: &Task| {
        let columns = positions.iter().map(|position| &*task.words[*position]);
        Vec::from_iter([task.short_label()].into_iter().chain(columns)).join(&0)
    };
    command.list(TaskList::of(Some(header), tasks.iter().map(row))).prefilled();
    command
}
