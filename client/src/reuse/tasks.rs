//! Plans `--reuse=tasks` and `--reuse=rows`: brings the facts about commands to the comparison.
//!
//! `version.rs` says what the tasks of one job share, and `reads.rs` what each reads, with `trees.rs`.
//! `index_use.rs` says if they depend on their numbers.

mod index_use;
mod reads;
mod trees;
mod version;

use proto::description::{FullDescription, ResultsInput};

use self::trees::Trees;
use self::version::Version;
use super::comparison::{Comparison, Pair, Reads, Rows};
use super::fingerprint::fingerprint_of;
use super::jobs::NewJob;
use super::plan::{Action, EarlierJobs, Heading, ReuseBy, ReusePlan, TaskPlan};
use super::search::Namesakes;
use super::usable::{Defect, has_missed_results, has_shrunk_since};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::task_list::JobTasks;
use crate::logic::whole::WholeJob;
use crate::notes::{Code, Notes, RunReason};
use crate::reads::ReadCheck;

const NUMBER_USED: &str =
    "they count as new, because the job seems to use {index}, $REMUDA_INDEX or $REMUDA_TASK";
const NUMBER_COMPARED: &str = "if the program ignores $REMUDA_INDEX, reuse by rows takes them too";
const MORE_REPLICAS: &str = "the storage nodes make the further replicas of large reused outputs afterwards; until then `remuda check` lists them";

impl NewJob<'_> {
    pub(super) fn plan_tasks(
        &self,
        by: ReuseBy,
        owner: &str,
        earlier: &EarlierJobs,
        reads: &mut ReadCheck<'_>,
    ) -> Result<ReusePlan, ClientError> {
        let name = &self.full.description.name;
        let user = self.client.user_of(owner);
        let namesakes = self.client.namesakes(name, user)?;
        let of_newest = match namesakes.compared.first() {
            Some(newest) if self.is_replaced_by(newest)? => Some(self.plan_with(newest, reads)?),
            _ => None,
        };
        let mut plan = match of_newest {
            Some(plan) if plan.equal_job().is_some() => plan,
            // This text is a part of stored UUIDs. A fresh run begins a new series of them.
            _ => self.plan_whole(
                &format!(
                    " of {name:?} by {user:?}, since {}",
                    namesakes.fresh_run.unwrap_or_default()
                ),
                reads,
            )?,
        };
        if plan.equal_job().is_none() {
            // Each task gets its own reason.
            plan.remarks = Notes::default();
            plan.action = Action::RunRest(self.compare_tasks(
                by,
                namesakes,
                earlier,
                reads,
                &mut plan.remarks,
            )?);
        }
        plan.heading = Some(Heading { job_name: name.clone(), gaps: reads.take_gaps() });
        Ok(plan)
    }

    fn compare_tasks(
        &self,
        by: ReuseBy,
        namesakes: Namesakes,
        earlier: &EarlierJobs,
        reads: &mut ReadCheck<'_>,
        remarks: &mut Notes,
    ) -> Result<TaskPlan, ClientError> {
        let NewJob { client, submission, full, .. } = self;
        let list = full.description.lines.map(|lines| client.task_list(lines)).transpose()?;
        let tasks =
            JobTasks::of(&full.description, submission.task_count, list.map(std::sync::Arc::new));
        let new = Version::of(client, full.clone(), &submission.program, &tasks)?;
        let mut trees = Trees::new(client);
        let rows_may_move = by == ReuseBy::Rows
            && tasks.list.is_some()
            && !new.uses_index(&submission.program, &mut trees)?;
        let comparison = Comparison::new(rows_of(&tasks, rows_may_move));
        let mut planner = Planner {
            client,
            full,
            new,
            earlier,
            trees,
            comparison,
            accepts: self.accepts,
            wants_more_replicas: false,
        };
        let mut moved_count = 0;
        for (source, old) in (0..).zip(&namesakes.compared) {
            if planner.comparison.has_all_results() {
                break;
            }
            let Some(old_tasks) = self.comparable_tasks(old)? else { continue };
            let pairs = planner.comparison.open_pairs(&rows_of(&old_tasks, rows_may_move));
            if source == 0 && !rows_may_move && tasks.list.is_some() {
                let anywhere = rows_of(&tasks, true).pair_with(&rows_of(&old_tasks, true));
                moved_count = anywhere.len().saturating_sub(pairs.len());
            }
            let mut equal = Vec::new();
            let pairs = planner.equal_pairs(old, &old_tasks, pairs)?;
            if !pairs.is_empty() {
                reads.add_job(old)?;
            }
            for pair in pairs {
                if planner.comparison.follow(pair, self.judge(old, pair.old, reads)?) {
                    equal.push(pair);
                }
            }
            planner.comparison.take(&equal, source);
        }
        let plan = TaskPlan { rows_may_move, ..planner.comparison.finish(namesakes.compared) };
        if plan.run_counts().contains_key(&RunReason::New) {
            if moved_count > 0 {
                let is_used = by == ReuseBy::Rows
                    || planner.new.uses_index(&submission.program, &mut planner.trees)?;
                let why = if is_used { NUMBER_USED } else { NUMBER_COMPARED };
                remarks.push(Code::MovedRows, [format!("{moved_count} rows have moved; {why}")]);
            }
            if let count @ 1.. = namesakes.left_out_count {
                remarks.push(
                    Code::ManyEarlierJobs,
                    [format!("the {count} oldest jobs of this name were not compared")],
                );
            }
        }
        if let Some(newest) = plan.sources.first() {
            self.remark_on_newest(newest, remarks)?;
        }
        if planner.wants_more_replicas {
            remarks.push(Code::KeptSettings, [MORE_REPLICAS.to_owned()]);
        }
        Ok(plan)
    }

    fn comparable_tasks(&self, old: &WholeJob) -> Result<Option<JobTasks>, ClientError> {
        if old.task_count() > ReuseBy::TASKS {
            return Ok(None);
        }
        match self.client.tasks_of(old).map(Some) {
            Err(error) if error.is_of_gone_data() => Ok(None),
            tasks => tasks,
        }
    }

    fn remark_on_newest(&self, newest: &WholeJob, remarks: &mut Notes) -> Result<(), ClientError> {
        let job = newest.id();
        if !newest.summary().state.is_final() {
            let text = format!("the earlier job {job} goes on; to end it: remuda cancel {job}");
            remarks.push(Code::EarlierJobRuns, [text]);
        }
        if self.full.options().checkpoint.is_some() && self.client.has_checkpoints(job)? {
            let text = format!(
                "a new job takes no checkpoints; to go on from them, use `remuda retry --failed --cancelled {job}`"
            );
            remarks.push(Code::UnusedCheckpoints, [text]);
        }
        Ok(())
    }
}

/// The state of one comparison of commands.
struct Planner<'a> {
    client: &'a Client,
    full: &'a FullDescription,
    new: Version<'a>,
    earlier: &'a EarlierJobs,
    trees: Trees<'a>,
    comparison: Comparison,
    accepts: bool,
    wants_more_replicas: bool,
}

impl Planner<'_> {
    /// Returns the pairs whose tasks run and read the same.
    fn equal_pairs(
        &mut self,
        job: &WholeJob,
        tasks: &JobTasks,
        pairs: Vec<Pair>,
    ) -> Result<Vec<Pair>, ClientError> {
        let mut equal = Vec::new();
        let by_part = self.client.usable_pairs(job, pairs, &mut self.comparison)?;
        // Each retry may have run another version.
        for (part, mut pairs) in job.parts().iter().zip(by_part) {
            if pairs.is_empty() {
                continue;
            }
            let (full, script) = self.client.describe_fully(part.id())?;
            let old = Version::of(self.client, full, &script, tasks)?;
            if let Some(difference) = self.new.difference(&old, &mut self.trees, self.accepts) {
                self.comparison.refuse(&pairs, RunReason::OtherVersion, &difference);
                continue;
            }
            if self.started_before_dependency(job, &old)? {
                self.comparison.refuse(&pairs, RunReason::StartedBeforeDependency, "");
                continue;
            }
            self.wants_more_replicas |= self.new.replica_count > old.replica_count;
            let compared = self
                .keep_with_wanted_files(job, &mut pairs)
                .and_then(|()| self.keep_equal_entries(&old, &mut pairs))
                .and_then(|()| self.keep_equal_results(job, &old, &mut pairs));
            match compared {
                Ok(()) => equal.extend(pairs),
                Err(error) if error.is_of_gone_data() => {
                    self.comparison.refuse(&pairs, RunReason::Lost, "")
                }
                Err(error) => return Err(error),
            }
        }
        self.trees.keep_only_inputs_of(&self.new.job);
        Ok(equal)
    }

    fn keep_with_wanted_files(
        &mut self,
        job: &WholeJob,
        pairs: &mut Vec<Pair>,
    ) -> Result<(), ClientError> {
        let lacking = self.client.tasks_without_wanted_files(job, self.full)?;
        let refused = Vec::from_iter(pairs.extract_if(.., |it| lacking.contains(it.old.into())));
        self.comparison.refuse(&refused, RunReason::OtherVersion, Defect::DroppedFiles.clause());
        Ok(())
    }

    fn started_before_dependency(
        &self,
        job: &WholeJob,
        old: &Version<'_>,
    ) -> Result<bool, ClientError> {
        for awaited in &old.unread {
            if has_missed_results(job, &self.client.whole(*awaited)?, *awaited, &old.options) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Compares the inputs of which each task has an entry of its own.
    fn keep_equal_entries(
        &mut self,
        old: &Version<'_>,
        pairs: &mut Vec<Pair>,
    ) -> Result<(), ClientError> {
        let inputs = self.new.job.inputs.iter().zip(&old.job.inputs);
        for (input, old_input) in inputs.filter(|(input, _)| !input.entry.is_empty()) {
            let mut equal = Vec::new();
            for &pair in &*pairs {
                let entry = self.new.entry(input, pair.new, &mut self.trees)?;
                if entry.is_some() && entry == old.entry(old_input, pair.old, &mut self.trees)? {
                    equal.push(pair);
                    continue;
                }
                let name = entry.map(|entry| entry.name).filter(|name| !name.is_empty());
                let name =
                    String::from_utf8_lossy(name.as_deref().unwrap_or(input.name.as_bytes()));
                self.comparison.refuse(&[pair], RunReason::Changed, &name);
            }
            *pairs = equal;
        }
        Ok(())
    }

    /// Compares the inputs that are results of other jobs.
    fn keep_equal_results(
        &mut self,
        job: &WholeJob,
        old: &Version<'_>,
        pairs: &mut Vec<Pair>,
    ) -> Result<(), ClientError> {
        let client = self.client;
        for (input, old_input) in self.new.options.results.iter().zip(&old.options.results) {
            let new_tasks = Vec::from_iter(pairs.iter().map(|pair| pair.new));
            let old_tasks = Vec::from_iter(pairs.iter().map(|pair| pair.old));
            let new_reads = match self.earlier.get(input.job) {
                Some(planned) => self.new.results(client, input, planned, &new_tasks)?,
                None => self.new.results(
                    client,
                    input,
                    &client.own_results(client.whole_of_original(input.job)?)?,
                    &new_tasks,
                )?,
            };
            // A gather that waits for one new task need not read all results of each earlier run.
            let old_reads = if new_reads.iter().all(Option::is_none) {
                new_reads.clone()
            } else {
                old.results(client, old_input, &as_read(client, job, old, old_input)?, &old_tasks)?
            };
            let mut reads =
                new_reads.into_iter().zip(old_reads).map(|(new, old)| Reads { new, old });
            pairs.retain(|pair| {
                reads
                    .next()
                    .is_some_and(|reads| self.comparison.reads_same(*pair, reads, &input.name))
            });
        }
        Ok(())
    }
}

/// Returns the results of another job as an old job has read them. It has none in doubt.
fn as_read(
    client: &Client,
    reader: &WholeJob,
    version: &Version<'_>,
    input: &ResultsInput,
) -> Result<TaskPlan, ClientError> {
    let read = match client.whole_of_original(input.job) {
        Err(error) if error.is_of_missing_job() => return Ok(TaskPlan::default()),
        read => read?,
    };
    // The UUID of a forgotten job may have come back.
    let is_other = read.log_index() > reader.log_index() || has_shrunk_since(&read, reader);
    let was_incomplete =
        input.path.is_empty() && has_missed_results(reader, &read, input.job, &version.options);
    if is_other || was_incomplete { Ok(TaskPlan::default()) } else { client.own_results(read) }
}

fn rows_of(tasks: &JobTasks, ignores_index: bool) -> Rows {
    Rows::of(tasks.iter().map(|(index, line)| {
        let index = if ignores_index { 0 } else { index };
        fingerprint_of(&[&index.to_le_bytes(), &[line.is_some().into()], line.unwrap_or_default()])
    }))
}
