//! Makes one ordinary job of several tasks: a table with a column for each argument in which they differ.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use client::TaskList;
use remuda::Command;

use crate::tasks::Task;

/// The first column, by which people know a task.
const ITEM: &str = "item";

pub(crate) fn command_of(tasks: &[Task]) -> remuda::Result<Command> {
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
            let name = if first[position - 1] == b"-c" && position == 2 {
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
    command.list(TaskList::of(Some(header), tasks.iter().map(row))?);
    Ok(command)
}
