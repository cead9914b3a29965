//! The fourth step of a submission: imports a command's URLs and software, and uploads its files.

use client::logic::jobs::Submission;
use client::{Client, Code, InputFrom, Notes, Reuse, ReuseUnit};
use proto::ids::{FileId, JobId};

use super::inputs::Origin;
use super::plan::CheckedCommand;
use crate::blocking::Cluster;
use crate::command::Identity;
use crate::error::{Error, Result};
use crate::remote::{Import, Transfers, Watcher};
use crate::requests::transfer::Transferred;

/// A command whose files all have their UUIDs.
pub(super) struct StoredCommand {
    /// It protects those files from garbage collection until it is dropped.
    pub(super) client: Client,
    pub(super) submission: Submission,
    pub(super) reuse: Option<Reuse>,
    pub(super) notes: Notes,
}

/// An import that a later command of the same flow need not repeat.
pub(super) struct Imported {
    import: Import,
    replica_count: u8,
    file: FileId,
}

impl CheckedCommand {
    /// Returns true if only workers can tell what some inputs are.
    pub(super) fn needs_workers(&self) -> bool {
        self.job.inputs.iter().any(|input| match &input.origin {
            Origin::Files(_) => false,
            Origin::Import(_) => true,
            Origin::Rows(rows) => rows.has_urls(),
        })
    }

    /// Stores the imports, and the files that rows name.
    pub(super) fn store_pending(
        &mut self,
        cluster: &Cluster,
        client: &Client,
        watcher: &mut dyn Watcher,
        imported: &mut Vec<Imported>,
    ) -> Result<()> {
        let client = client.protecting();
        for position in 0..self.job.inputs.len() {
            let file = match &mut self.job.inputs[position].origin {
                Origin::Files(_) => continue,
                Origin::Import(import) => {
                    let import = import.clone();
                    self.import(&import, cluster, &client, watcher, imported)
                }
                Origin::Rows(rows) => {
                    std::mem::take(rows).store(cluster, &client, &self.job, watcher)
                }
            };
            let file = file.map_err(|error| error.spelled(self.front_end))?;
            self.job.inputs[position].origin =
                Origin::Files(InputFrom::File { file, path: Vec::new() });
        }
        self.protecting.get_or_insert(client.into());
        Ok(())
    }

    fn import(
        &self,
        import: &Import,
        cluster: &Cluster,
        client: &Client,
        watcher: &mut dyn Watcher,
        imported: &mut Vec<Imported>,
    ) -> Result<FileId> {
        let replica_count = self.job.settings.replica_count;
        if let Some(done) = imported
            .iter()
            .find(|done| done.import == *import && done.replica_count == replica_count)
        {
            return Ok(done.file);
        }
        let mut transfers = Transfers::new(cluster, client, replica_count, watcher);
        transfers.priority = self.job.settings.priority;
        let file = transfers.import(import, None).map_err(Error::from)?.file;
        imported.push(Imported { import: import.clone(), replica_count, file });
        Ok(file)
    }

    /// Stores the programs and software of a flow's steps. Workers import, also for a `client` that stores nothing.
    pub(crate) fn store_templates(
        all: Vec<CheckedCommand>,
        cluster: &Cluster,
        client: &Client,
        watcher: &mut dyn Watcher,
    ) -> Result<Vec<Submission>> {
        let importer = if client.stores() { client } else { cluster.client() };
        let mut imported = Vec::new();
        let mut templates = Vec::new();
        for mut command in all {
            command.store_pending(cluster, importer, watcher, &mut imported)?;
            templates.push(
                command
                    .store(cluster, client, &[], &mut |so_far| watcher.stored(so_far))?
                    .submission,
            );
        }
        Ok(templates)
    }

    /// Returns the UUID that the job has, unless reuse derives one.
    pub(super) fn choose_uuid(&self) -> Result<JobId> {
        Ok(if let Identity::Given(job) = self.identity { job } else { client::new_job_id()? })
    }

    /// Uploads the rest. `steps` are the jobs of the commands before it.
    pub(super) fn store(
        &mut self,
        cluster: &Cluster,
        client: &Client,
        steps: &[JobId],
        progress: &mut dyn FnMut(Transferred),
    ) -> Result<StoredCommand> {
        let mut notes = Notes::default();
        self.store_pending(cluster, client, &mut notes, &mut Vec::new())?;
        self.dependencies.write(&mut self.job.options, |position| steps[position]);
        let settings = &self.job.settings;
        let client = client.with_replicas(settings.replica_count).protecting();
        let mut report = |so_far| progress(Transferred::of_folder(so_far));
        let (submission, remarks) = self.job.upload(&client, self.choose_uuid()?, &mut report)?;
        notes.push(Code::Upload, remarks);
        let unit = match self.identity {
            Identity::Random | Identity::Given(_) => None,
            Identity::OfContent => Some(ReuseUnit::Job),
            Identity::OfTasks(by) => {
                Some(ReuseUnit::Tasks { by, owner: cluster.owner_of(&settings.owner)? })
            }
        };
        let reuse = unit.map(|unit| Reuse { unit, accepts: self.job.accepts });
        Ok(StoredCommand { client, submission, reuse, notes })
    }
}
