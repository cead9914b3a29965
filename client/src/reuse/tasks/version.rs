//! Says what all tasks of one job, or of one of its retries, have in common.

use std::collections::BTreeSet;

use node::logic::numbering::Numbering;
use proto::description::{
    FullDescription, JobDescription, Options, PATH_BYTES, REAL_INPUTS_VARIABLE, Runtime,
    SCRIPTS_VARIABLE, WORKDIR_INPUT,
};
use proto::ids::JobId;
use template::Part;
use template::placeholders::names;

use super::trees::Trees;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::task_list::JobTasks;
use crate::logic::jobs::JobSelector;
use crate::reuse::identity::{
    affecting_results, has_one_cpu, name_script_by_content, remove_single_thread,
};

/// The part of a description that affects results, with all files named by their content.
pub(super) struct Version<'a> {
    pub(super) job: JobDescription,
    pub(super) options: Options,
    pub(super) replica_count: u8,
    /// The jobs that it waits for without reading them.
    pub(super) unread: BTreeSet<JobId>,
    pub(super) tasks: &'a JobTasks,
    /// The line of each task, because `--array` may choose only some.
    line_numbers: Numbering,
}

/// An input without its content.
#[derive(PartialEq)]
struct InputShape<'a> {
    name: &'a str,
    is_of_job: bool,
    is_read_whole: bool,
}

impl<'a> Version<'a> {
    pub(super) fn of(
        client: &Client,
        full: FullDescription,
        script: &[u8],
        tasks: &'a JobTasks,
    ) -> Result<Version<'a>, ClientError> {
        let mut options = full.options().affecting_results();
        let replica_count = full.description.replica_count;
        let mut job = client.whole_description(full.description)?;
        // With any other number, the user has set the variable.
        if has_one_cpu(&job) {
            remove_single_thread(&mut job);
        }
        let mut job = affecting_results(job, &options);
        name_script_by_content(&mut job, script)?;
        // The columns that name files count through those files, and a repair does not list them.
        let paths = options.path_templates(&job).map(|text| text.as_bytes().to_vec());
        let texts = Vec::from_iter(paths.chain(job.runtime.words())).join(&0);
        let texts = String::from_utf8_lossy(&texts);
        let used =
            BTreeSet::from_iter(names(&texts).flat_map(Part::readings).map(|(name, _)| name));
        if let Some(columns) = &mut options.columns {
            columns.retain(|(_, name)| name.is_empty() || used.contains(name.as_str()));
        }
        options.byte_variables.sort();
        options.results.sort_by(|one, other| one.name.cmp(&other.name));
        let mut unread = BTreeSet::new();
        for after in &options.after {
            // Waiting for a retry is waiting for its first job.
            unread.insert(match client.status(JobSelector::Id(after.job)) {
                Err(error) if error.is_of_missing_job() => after.job,
                status => client.first_job(&status?)?,
            });
        }
        unread.retain(|job| options.results.iter().all(|input| input.job != *job));
        let line_numbers = Numbering::of(tasks.origins.iter().cloned());
        Ok(Version { job, options, replica_count, unread, tasks, line_numbers })
    }

    /// Names the first thing that all tasks share and that `old` has in another way. If the user `accepts` their
    /// changes, the command, its variables and the files of `--workdir` do not count.
    pub(super) fn difference(
        &self,
        old: &Version<'_>,
        trees: &mut Trees<'_>,
        accepts: bool,
    ) -> Option<String> {
        if accepts {
            let of_options = self.other_option(old).map(str::to_owned);
            return of_options.or_else(|| self.other_shared_input(old, trees, Some(WORKDIR_INPUT)));
        }
        self.other_command(old)
            .map(str::to_owned)
            .or_else(|| self.other_variable(old))
            .or_else(|| self.other_option(old).map(str::to_owned))
            .or_else(|| self.other_shared_input(old, trees, None))
    }

    fn other_command(&self, old: &Version<'_>) -> Option<&'static str> {
        let is_same_program = match (&self.job.runtime, &old.job.runtime) {
            (Runtime::Command { program: own, .. }, Runtime::Command { program: other, .. }) => {
                own == other
            }
            (own, other) => own == other,
        };
        if !is_same_program {
            return Some("the program differs");
        }
        let differs = self.job.runtime != old.job.runtime
            || self.options.fills_inputs != old.options.fills_inputs
            || self.options.quotes_values != old.options.quotes_values;
        differs.then_some("the arguments differ")
    }

    fn other_variable(&self, old: &Version<'_>) -> Option<String> {
        let own = &self.job.environment;
        let other = &old.job.environment;
        let is_shared = |variable| own.contains(variable) && other.contains(variable);
        let (name, _) = own.iter().chain(other).find(|variable| !is_shared(variable))?;
        Some(match name.as_str() {
            SCRIPTS_VARIABLE => {
                "a script at an absolute path was edited, or not compared before".to_owned()
            }
            REAL_INPUTS_VARIABLE => {
                "its inputs were links, which find and tar pass over".to_owned()
            }
            _ => format!("the variable {name} differs"),
        })
    }

    fn other_option(&self, old: &Version<'_>) -> Option<&'static str> {
        let own = self.shared_options();
        let other = old.shared_options();
        Some(if own.byte_variables != other.byte_variables {
            "a variable differs"
        } else if own.columns != other.columns {
            "the columns differ"
        } else if self.input_shapes().ne(old.input_shapes())
            || own.start != other.start
            || own.reads_parts != other.reads_parts
            || own.row_inputs != other.row_inputs
        {
            "the inputs differ"
        } else if self.job.outputs != old.job.outputs
            || own.fills_outputs != other.fills_outputs
            || own.keeps_only_changed != other.keeps_only_changed
        {
            "the outputs differ"
        } else if own.secrets != other.secrets || own.has_access != other.has_access {
            "the secrets differ"
        } else if self.unread != old.unread {
            "it waits for another job, which it does not read"
        } else if own != other {
            // The options above only get better words. This sees any future one.
            "an option differs"
        } else {
            return None;
        })
    }

    /// Both jobs have inputs of the same names.
    fn other_shared_input(
        &self,
        old: &Version<'_>,
        trees: &mut Trees<'_>,
        ignored: Option<&str>,
    ) -> Option<String> {
        let inputs = self.job.inputs.iter().zip(&old.job.inputs);
        let mut inputs = inputs.filter(|(own, _)| Some(own.name.as_str()) != ignored);
        let (own, other) =
            inputs.find(|(own, other)| own.entry.is_empty() && own.source != other.source)?;
        let name = &own.name;
        Some(match trees.first_difference(&own.source, &other.source) {
            Some(path) if name == WORKDIR_INPUT => {
                format!("{path} in the folder of --workdir differs")
            }
            Some(path) => format!("{path} in the input {name:?} differs"),
            None => format!("the input {name:?} differs"),
        })
    }

    fn input_shapes(&self) -> impl Iterator<Item = InputShape<'_>> {
        let files = self.job.inputs.iter().map(|input| InputShape {
            name: &input.name,
            is_of_job: false,
            is_read_whole: input.entry.is_empty(),
        });
        files.chain(self.options.results.iter().map(|input| InputShape {
            name: &input.name,
            is_of_job: true,
            is_read_whole: input.path.is_empty(),
        }))
    }

    /// Returns the options without those that name other jobs, whose results are compared for each task.
    fn shared_options(&self) -> Options {
        let mut options = self.options.clone();
        options.after.clear();
        options.after_each.clear();
        options.results.clear();
        options
    }

    /// Returns a path with the values of a task in it.
    pub(super) fn path_of(&self, task: u32, pattern: &str) -> Vec<u8> {
        let line_number = self.line_numbers.number(task.into()).unwrap_or_default();
        let values = self.tasks.values(line_number, &self.options);
        values.fill(pattern.as_bytes(), PATH_BYTES).unwrap_or_default()
    }
}
