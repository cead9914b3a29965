//! Fetches, lists and keeps the outputs of a job. A path here is `[TASK[/PATH]]`.

use std::path::Path;

use client::logic::answers::JobSummary;
use client::{Code, CutStreams, Notes, OutputAt, Resolved, output_path};
use proto::ids::JobId;
use proto::name::Pointer;
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

use super::cluster::Cluster;
use super::files::{check_name, is_link, refuse_used};
use super::job::Job;
use super::running_files::SNAPSHOT;
use crate::error::{Error, Result};
use crate::requests::source::{Root, Source, task_and_path};
use crate::requests::transfer::{Stored, Transferred};
use crate::view::Entry;

/// # Keeping outputs
impl Cluster {
    /// Stores the outputs of a job's done tasks under a name, so that they outlive the job. Any
    /// other stored file or folder gets the name without a transfer.
    pub fn keep(&self, outputs: &Source, name: &str, replica_count: u8) -> Result<Stored> {
        check_name(name)?;
        outputs.refuse_attempt()?;
        let Root::Job(job) = &outputs.root else { return self.copy(outputs, name, replica_count) };
        let named = self.job_to_use(job)?;
        let job = named.whole_job()?.summary()?;
        let client = self.client().with_replicas(replica_count).protecting();
        let whole = client.whole_of_original(job.job)?;
        let mut cut = CutStreams::default();
        let (pointer, round) = client.put_results_with(&whole, &outputs.path, &mut cut)?;
        client.set_name(name, pointer, round)?;
        let mut notes = incomplete(&job, cut.note());
        notes.extend(named.owner_note()?);
        Ok(Stored { file: pointer.file.to_uuid(), notes })
    }

    fn copy(&self, source: &Source, name: &str, replica_count: u8) -> Result<Stored> {
        let client = self.client().with_replicas(replica_count).protecting();
        let round = client.sweep_round()?;
        let (pointer, mode) = match (&source.root, self.resolve(source)?) {
            (Root::Name(old), _) if source.path.is_empty() => {
                let named = client.name(old)?;
                (named.pointer, client.mode_of(&named)?)
            }
            (_, Resolved::Folder(folder)) => (client.put_folder(&folder)?, None),
            (_, Resolved::File { file, length, mode }) => {
                let length = length.map_or_else(|| client.file_length(file), Ok)?;
                (Pointer { is_tree: false, file, length }, mode)
            }
            (_, Resolved::Link(target)) => return Err(is_link(&target)),
        };
        // Its old name may be gone, and garbage collection may have taken some of it.
        client.keep(&pointer.into())?;
        client.set_name_as(name, pointer, mode.unwrap_or(0o644), round)?;
        Ok(Stored { file: pointer.file.to_uuid(), notes: Vec::new() })
    }

    /// Finds a job that further work builds on. In a command that is repeated after Ctrl-C, `last`
    /// would mean that command's own transfer.
    #[doc(hidden)]
    pub fn job_to_use(&self, selector: &str) -> Result<Job> {
        let job = self.job(selector)?;
        if selector == "last" && self.client().describe_fully(job.id)?.0.options().is_transfer {
            let hint = "give the name or UUID of your job; `remuda jobs` lists them";
            return Err(Error::invalid("the last job is a transfer").with_hint(hint));
        }
        Ok(job)
    }

    /// Finds a stored file or folder. `gather` makes one of the outputs of a job, and returns it
    /// with the note of its [`CutStreams`]. Also returns remarks.
    #[doc(hidden)]
    pub fn resolve_any<E: From<Error>>(
        &self,
        source: &Source,
        gather: impl FnOnce(JobId, &[u8]) -> std::result::Result<(Pointer, Option<String>), E>,
    ) -> std::result::Result<(client::Resolved, Vec<String>), E> {
        let Root::Job(job) = &source.root else { return Ok((self.resolve(source)?, Vec::new())) };
        source.refuse_attempt()?;
        let named = self.job_to_use(job)?;
        let job = named.whole_job()?.summary()?;
        let (pointer, cut) = gather(job.job, &source.path)?;
        let mut notes = incomplete(&job, cut);
        notes.extend(named.owner_note()?);
        Ok((self.client().resolve(pointer, b"").map_err(Error::from)?, notes))
    }
}

fn incomplete(job: &JobSummary, cut: Option<String>) -> Vec<String> {
    let is_partial = job.state.is_final() && job.done_count < job.task_count;
    let partial = format!("only the {} done tasks of {} are in it", job.done_count, job.task_count);
    [unfinished(job), is_partial.then_some(partial), cut].into_iter().flatten().collect()
}

impl Job {
    pub(super) fn download(
        &self,
        path: &[u8],
        to: &Path,
        progress: &mut dyn FnMut(Transferred),
    ) -> Result<Notes> {
        let client = self.cluster.with_umask();
        let Some(place) = task_and_path(path)? else {
            let whole = self.whole()?;
            let job = whole.summary();
            refuse_used(to)?;
            let mut report = |it| progress(Transferred::of_folder(it));
            let mut cut = CutStreams::default();
            client.get_outputs_in(&whole, to, &mut report, &mut cut)?;
            let undone = (job.state.is_final() && job.done_count < job.task_count).then(|| {
                format!(
                    "only {} of {} tasks are done; failed ones have folders too",
                    job.done_count, job.task_count
                )
            });
            let empty = if job.done_count + job.failed_count > 0 { no_files(to, 1) } else { None };
            return Ok(remarks(
                [unfinished(&job), cut.note(), undone, self.part_note()?].into_iter().flatten(),
                empty,
            ));
        };
        if let Some(mut running) = self.running_path(place)? {
            return running.download(to).map(|()| remarks([SNAPSHOT.to_owned()], None));
        }
        let mut notes = Vec::from_iter(self.part_note()?);
        let output = match self.output_at(place, &mut notes)? {
            OutputAt::One(output) => output,
            OutputAt::Folder(outputs) => {
                refuse_used(to)?;
                client.get_outputs(&outputs, to, &mut |it| progress(Transferred::of_folder(it)))?;
                let empty = place.path.is_empty().then(|| no_files(to, 0)).flatten();
                return Ok(remarks(outputs.iter().filter_map(cut).chain(notes), empty));
            }
        };
        match &output.content {
            OutputContent::Packed(target) if output.kind == OutputKind::Link => {
                return Err(is_link(target));
            }
            // A device such as /dev/stdout must not be replaced.
            OutputContent::Packed(bytes)
                if to.metadata().is_ok_and(|it| !it.is_file()) || to.starts_with("/dev") =>
            {
                let failed = |error| Error::cannot(format!("write {}", to.display()), &error);
                std::fs::write(to, bytes).map_err(failed)?;
            }
            _ => client.get_output(&output, to, &mut |it| progress(Transferred::of_file(it)))?,
        }
        Ok(remarks(cut(&output).into_iter().chain(notes), None))
    }

    pub(super) fn list(&self, path: &[u8]) -> Result<Vec<Entry>> {
        let Some(place) = task_and_path(path)? else {
            return Ok(self.output_sizes()?.iter().map(|it| Entry::of_task(it.task)).collect());
        };
        if let Some(mut running) = self.running_path(place)? {
            return running.list();
        }
        if place.attempt == Some(b"") && place.path.is_empty() {
            let attempts = self.client().stored_attempts(&self.whole()?, place.task)?;
            return Ok(attempts
                .iter()
                .map(|attempt| Entry::of_attempt(place.task.0, &attempt.label))
                .collect());
        }
        let mut outputs = match self.output_at(place, &mut Vec::new())? {
            OutputAt::Folder(outputs) => outputs,
            OutputAt::One(output) => vec![output],
        };
        outputs.sort_by(|one, other| output_path(one).cmp(output_path(other)));
        Ok(outputs.iter().map(Entry::of_output).collect())
    }
}

/// Returns the notes of a download: what it lacks, and where tasks must write their files.
fn remarks(gaps: impl IntoIterator<Item = String>, no_files: Option<String>) -> Notes {
    let mut notes = Notes::default();
    notes.push(Code::Incomplete, gaps);
    notes.push(Code::NoFiles, no_files);
    notes
}

/// Says where tasks must write their files, if a download has only their streams at this depth.
fn no_files(to: &Path, depth: usize) -> Option<String> {
    fn has_file(folder: &Path, depth: usize) -> bool {
        std::fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| match depth {
            0 => entry.file_name() != "stdout" && entry.file_name() != "stderr",
            _ => has_file(&entry.path(), depth - 1),
        })
    }
    let text = "no task left a file in its working folder or in $REMUDA_OUTPUTS";
    (!has_file(to, depth)).then(|| text.to_owned())
}

fn unfinished(job: &JobSummary) -> Option<String> {
    crate::view::JobStatus::of(job).unfinished_note()
}

pub(super) fn cut(output: &Output) -> Option<String> {
    let path = String::from_utf8_lossy(output_path(output));
    output
        .is_cut
        .then(|| format!("the task wrote more to {path} than is kept: its middle is missing"))
}
