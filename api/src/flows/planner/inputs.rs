//! Finds the files that a row reads, and so its key, or why it has no task.

use client::planning::{Made, TaskEnd};
use client::{OutputMatch, StepResult};
use proto::flow::{InputKind, InputRule, Outcome, Skip, StoredFile, is_build_file};
use proto::segment::Output;

use super::Planner;
use super::earlier::hash_of;
use super::resolution::{InputFile, InputSource, Inputs, Resolution, Wait};
use crate::error::Error;
use crate::flows::parts::{Content, Part, Parts, TaskRef};
use crate::flows::recipe::Fate;
use crate::flows::record::{Absence, RowState};
use crate::flows::step::{ROWS_INPUT, Step};
use crate::flows::table::Role;

/// What a row is to one that needs it.
pub(super) enum Source<'a> {
    Waits(Wait),
    Absent(Absence),
    Done(usize, &'a Made),
}

/// The search for the files of one row.
struct Search<'a> {
    planner: &'a Planner,
    step: &'a Step,
    row: usize,
    inputs: Inputs,
    /// The hashes of the contents of each input.
    contents: Vec<Vec<u128>>,
    /// The same with times, and with the included files.
    dated_contents: Vec<u128>,
    has_build_file: bool,
}

pub(super) fn refused(error: &Error) -> Absence {
    Absence::Refused(error.hint().map_or(error.to_string(), |hint| format!("{error}; {hint}")))
}

/// Returns what a reader sees of a file or folder.
fn content_of(file: &OutputMatch) -> (&[u8], &[Output]) {
    (file.file_name(), &file.outputs)
}

/// Returns true for `after` and `after-each`, which read nothing and so count executions.
fn counts_executions(rule: &InputRule) -> bool {
    rule.kind == InputKind::Gate && rule.name != ROWS_INPUT
}

impl Planner {
    pub(super) fn source(&self, TaskRef { step, row }: TaskRef) -> Source<'_> {
        let skips_failures = self.flow.steps[step].spec.skips_failures;
        let absent = |absence: &Absence| Source::Absent(absence.for_reader(skips_failures));
        match self.flow.steps[step].fates.get(&row) {
            Some(Fate::Waits(_)) => return Source::Waits(self.wait_for(step, None)),
            Some(Fate::Absent(absence)) => return absent(absence),
            None => {}
        }
        let index = self.progress[step].tasks[row];
        let task = &self.tasks[index];
        match (task.record.as_ref().map(|record| &record.state), &task.end) {
            _ if !task.is_current => Source::Waits(self.wait_for(step, Some(index))),
            (Some(RowState::Absent(absence)), _) => absent(absence),
            (_, None) => Source::Waits(self.wait_for(step, Some(index))),
            (_, Some(TaskEnd::Failed)) => absent(&Absence::Blocked),
            (_, Some(TaskEnd::Cancelled)) => absent(&Absence::Cancelled),
            (_, Some(TaskEnd::Done(made))) if made.result.report.outcome == Outcome::Ran => {
                Source::Done(index, made)
            }
            (_, Some(TaskEnd::Done(_))) => absent(&Absence::LeftOut { lacks_failed: false }),
        }
    }

    /// Returns the task of a row, if the planner has yet to ask for its result.
    pub(super) fn unread(&self, TaskRef { step, row }: TaskRef) -> Option<usize> {
        if self.flow.steps[step].fates.contains_key(&row) {
            return None;
        }
        Some(self.progress[step].tasks[row]).filter(|index| self.is_unread(*index))
    }

    pub(super) fn resolve(&self, position: usize, row: usize) -> Resolution {
        let step = &self.flow.steps[position];
        let is_stored = &mut |text: &str, _| match self.flow.files.by_text.contains_key(text) {
            true => Ok(()),
            false => Err(Error::invalid(format!(
                "{text} was not uploaded, because only run time names it"
            ))),
        };
        let all = Parts { steps: &self.flow.steps, naming: &self.flow.naming }
            .of_task(step, row, is_stored);
        let all = match all {
            Ok(all) => all,
            Err(error) => return Resolution::Absent(refused(&error)),
        };
        let unread =
            Vec::from_iter(all.iter().flatten().filter_map(|part| self.unread(part.task?)));
        if !unread.is_empty() {
            return Resolution::Unread(unread);
        }
        let rules = || step.inputs.iter().map(|input| &input.rule);
        // Tasks mostly end in their order, so waiting for the last one saves most looks.
        for (rule, parts) in rules().zip(&all).rev() {
            for task in parts.iter().rev().filter_map(|part| part.task) {
                match self.source(task) {
                    Source::Waits(wait) => return Resolution::Waits(wait),
                    Source::Done(index, _)
                        if counts_executions(rule) && self.tasks[index].is_running =>
                    {
                        return Resolution::Waits(self.wait_for(task.step, Some(index)));
                    }
                    _ => {}
                }
            }
        }
        let mut search = Search {
            planner: self,
            step,
            row,
            inputs: Inputs { are_of_format_5: true, ..Inputs::default() },
            contents: Vec::new(),
            dated_contents: Vec::new(),
            has_build_file: false,
        };
        match rules().zip(&all).try_for_each(|(rule, parts)| search.add_input(rule, parts)) {
            Ok(()) => Resolution::Ready(search.finish()),
            Err(absence) => Resolution::Absent(absence),
        }
    }
}

impl Search<'_> {
    /// One part is enough for a row to have a task.
    fn add_input(&mut self, rule: &InputRule, parts: &[Part]) -> Result<(), Absence> {
        self.inputs.files.push(Vec::new());
        // The included files count through the task's trace.
        if rule.kind != InputKind::Included && rule.name != ROWS_INPUT {
            self.contents.push(Vec::new());
        }
        // A step that is off has no parts, and holds nothing back.
        let mut outcome = None;
        let mut parts = parts.iter();
        while let Some(part) = parts.next() {
            let of_part = self.add(rule, part);
            // Among files, a part without content is the filter of the next one.
            if matches!(part.content, Content::Nothing) && rule.kind != InputKind::Gate {
                if of_part.is_ok() {
                    continue;
                }
                parts.next();
            }
            match &of_part {
                Err(absence) if absence.is_failure() => return of_part,
                Err(Absence::LeftOut { lacks_failed }) => self.inputs.lacks_failed |= lacks_failed,
                Err(Absence::Skipped(reason))
                    if rule.kind == InputKind::List && !rule.is_optional =>
                {
                    self.inputs.skips.push(Skip {
                        step: self.step.spec.name.clone(),
                        row: part.folder.clone(),
                        reason: reason.clone(),
                        is_of_list: true,
                    });
                }
                _ => {}
            }
            if of_part.is_ok() || outcome.is_none() {
                outcome = Some(of_part);
            }
        }
        let count = self.inputs.files.last().map_or(0, Vec::len);
        match outcome {
            _ if rule.kind == InputKind::Single && count > 1 => Err(Absence::Refused(format!(
                "the input {:?} has {count} files: write {{inputs:{}}}",
                rule.name, rule.name
            ))),
            Some(Err(_)) if rule.is_optional => Ok(()),
            Some(Err(Absence::LeftOut { .. })) => {
                Err(Absence::LeftOut { lacks_failed: self.inputs.lacks_failed })
            }
            outcome => outcome.unwrap_or(Ok(())),
        }
    }

    fn add(&mut self, rule: &InputRule, part: &Part) -> Result<(), Absence> {
        let planner = self.planner;
        let source = match part.task.map(|task| planner.source(task)) {
            None => None,
            Some(Source::Done(index, made)) => {
                planner.tasks[index].record.as_ref().map(|record| (index, record, made))
            }
            Some(Source::Absent(absence)) => return Err(absence),
            Some(Source::Waits(_)) => unreachable!("all its sources have ended"),
        };
        if let Some((_, record, _)) = source {
            self.inputs.follows_execution |= record.follows_execution;
            self.inputs.are_of_format_5 &= record.is_of_format_5;
            self.inputs.lacks_failed |= record.lacks_failed;
        }
        match (&part.content, source) {
            (Content::File(text), _) => self.add_stored(rule, &part.folder, text),
            (Content::Nothing, Some((_, record, _))) if counts_executions(rule) => {
                self.count(record.token)
            }
            (Content::Outputs { pattern, is_optional }, Some((index, record, made))) => {
                if record.lacks_digests {
                    self.count(hash_of(&(&part.folder, pattern, record.token)));
                } else {
                    let matches = self.matches(rule, &made.result, pattern);
                    if matches.is_empty() {
                        let reason = format!("there is no {pattern} for the input {:?}", rule.name);
                        let may_lack = *is_optional || rule.is_optional;
                        return Err(if may_lack {
                            Absence::Skipped(reason)
                        } else {
                            Absence::Refused(reason)
                        });
                    }
                    self.add_outputs(&part.folder, (index, &made.result), matches);
                }
                let task = &planner.tasks[index];
                if record.state == RowState::Dropped || task.is_running {
                    self.inputs.dropped.push(index);
                }
                let name = &planner.flow.steps[task.step].spec.name;
                self.describe(rule, || format!("job:{name}[{}]/{pattern}", record.title));
            }
            _ => {}
        }
        Ok(())
    }

    fn matches(&self, rule: &InputRule, result: &StepResult, pattern: &str) -> Vec<OutputMatch> {
        let table = &self.step.table;
        match table.positions(Role::Piece).last() {
            Some(piece) if rule.kind == InputKind::Piece => {
                Vec::from_iter(result.at(table.rows[self.row][piece].as_bytes()))
            }
            _ => result.matches(pattern),
        }
    }

    fn add_stored(&mut self, rule: &InputRule, folder: &str, text: &str) {
        let files = &self.planner.flow.files;
        let stored = &files.by_text[text];
        if stored.is_empty() {
            return;
        }
        self.has_build_file |= files.build_files.contains(text);
        self.dated_contents.push(hash_of(stored));
        if rule.kind != InputKind::Included {
            let undated = stored.iter().map(|file| StoredFile { times: None, ..file.clone() });
            self.count(hash_of(&(folder, Vec::from_iter(undated))));
            self.describe(rule, || text.to_owned());
        }
        self.push(folder.to_owned(), InputSource::Stored(text.to_owned()));
    }

    fn add_outputs(
        &mut self,
        folder: &str,
        (task, result): (usize, &StepResult),
        matches: Vec<OutputMatch>,
    ) {
        let has_several = matches.len() > 1;
        for file in matches {
            let folder = match String::from_utf8_lossy(&file.path).rsplit_once('/') {
                // They may have equal names in different folders.
                Some((above, _)) if has_several => format!("{folder}/{above}"),
                _ => folder.to_owned(),
            };
            let mut names = file.outputs.iter().map(|output| &output.name).chain([&file.path]);
            self.has_build_file |= names.any(|name| is_build_file(name));
            self.dated_contents.push(hash_of(&result.times_of(&file)));
            self.count(hash_of(&(
                &folder,
                content_of(&file),
                Vec::from_iter(result.indexes_of(&file).iter().map(content_of)),
            )));
            self.push(folder, InputSource::Output { task, path: file.path.clone() });
        }
    }

    fn count(&mut self, content: u128) {
        self.contents.last_mut().into_iter().for_each(|contents| contents.push(content));
    }

    fn push(&mut self, folder: String, source: InputSource) {
        self.inputs
            .files
            .last_mut()
            .expect("an input has begun")
            .push(InputFile { folder, source });
    }

    fn describe(&mut self, rule: &InputRule, what: impl FnOnce() -> String) {
        if !self.step.gets.is_empty() {
            self.inputs.descriptions.push(format!("{}={}", rule.name, what()));
        }
    }

    fn finish(self) -> Inputs {
        let Search { step, row, contents, mut dated_contents, has_build_file, inputs, .. } = self;
        if !step.needs_times && !has_build_file {
            dated_contents.clear();
        }
        // Even an unused parameter counts, since it tells replicates apart.
        let columns = step.table.positions(Role::Key).map(|at| (&step.table.columns[at], at));
        let parameters = columns.filter(|(column, _)| column.origin.is_empty());
        let mut parameters =
            Vec::from_iter(parameters.map(|(it, at)| (&it.name, &step.table.rows[row][at])));
        parameters.sort();
        Inputs {
            row_key: hash_of(&(step.values(row), parameters, contents, dated_contents)),
            ..inputs
        }
    }
}
