//! The mirror of one run, as its event loop uses it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, ClientError, Code};
use node::private_keys::is_key_folder;
use node::text::{first_few, quoted};
use parking_lot::{Mutex, RwLock};
use proto::ids::JobId;
use proto::mirror::{Body, MirrorPlan, REPORT_OUTPUT, RawPath, Report, decode, output_name};
use proto::segment::Output;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::answers::{Consent, Source};
use super::boundary::{Found, Reach};
use super::caches::{drop_caches, drop_refreshed_indexes};
use super::grants::Grants;
use super::homecoming::{Homecoming, Origin};
use super::obstacle::Obstacle;
use super::paths::typed_from;
use super::remarks::{Remedies, private_files};
use super::replacing::Writers;
use super::server::Server;
use super::transaction::{Transactions, folder_of_logs};
use crate::items::tasks::Task;
use crate::resume::journal::{Journal, Mark};
use crate::tally::Hints;

pub(crate) struct Mirror {
    client: Client,
    source: Arc<Source>,
    server: Server,
    /// True if all nodes are on this machine, and so have the user's installations.
    is_own_cluster: bool,
    /// It is made for the first report.
    transactions: Option<Transactions>,
    writers: Writers,
    umask: u16,
    remedies: Remedies,
}

/// Why the changes of a task stay in the cluster.
pub(crate) struct Unwritten {
    pub(crate) text: String,
    pub(crate) is_conflict: bool,
}

/// Returns the report among the outputs of a task that had a mirror.
pub(crate) fn report_in(outputs: &[Output], client: &Client) -> Result<Report, ClientError> {
    let Some(output) = outputs.iter().find(|output| output.name == REPORT_OUTPUT.as_bytes()) else {
        return Ok(Report::default());
    };
    decode(&client.read_output(output)?).ok_or(ClientError::OtherAnswer)
}

impl Mirror {
    pub(crate) fn open(client: &Client, grants: Grants, may_copy: bool) -> Result<Mirror, Failure> {
        let is_own_cluster =
            client.nodes().or_fail()?.iter().all(|node| node.address.starts_with("ipc://"));
        let consent = match (may_copy, is_own_cluster) {
            (true, _) => Consent::Given,
            (false, true) => Consent::UpToLimit,
            (false, false) => Consent::None,
        };
        let source =
            Arc::new(Source { grants: RwLock::new(grants), consent, record: Mutex::default() });
        Ok(Mirror {
            client: client.with_replicas(0),
            server: Server::start(client, Arc::clone(&source)),
            source,
            is_own_cluster,
            transactions: None,
            writers: Writers::new(),
            umask: client::umask() as u16,
            remedies: Remedies::default(),
        })
    }

    /// Names the run's journal, before any job is served.
    pub(crate) fn begin(&mut self, journal: &Journal) {
        self.source.record.lock().versions.journal = journal.path().to_owned();
    }

    /// Opens the items of tasks, or refuses these. The journal gets those that a later run must open again.
    pub(crate) fn grant(&mut self, tasks: &mut [Task], journal: &Journal) -> Result<(), Failure> {
        let mut grants = self.source.grants.write();
        let mut widening = Vec::new();
        for task in tasks {
            for value in std::mem::take(&mut task.values) {
                match grants.add_item(&value) {
                    Ok(granted) => {
                        task.files.extend(granted.file);
                        widening.extend(granted.has_widened.then_some(value));
                    }
                    Err(why) => task.refusal = Some(why),
                }
            }
        }
        journal.add_items(&widening)
    }

    /// Opens the items of an earlier run.
    pub(crate) fn grant_again(&mut self, values: &[Vec<u8>]) {
        let mut grants = self.source.grants.write();
        values.iter().for_each(|value| _ = grants.add_item(value));
    }

    /// Returns the plan for a job of the tasks that were granted last. `words` are the command's.
    pub(crate) fn plan(&self, words: &[Vec<u8>]) -> MirrorPlan {
        let mut plan = self.source.grants.write().take_plan(words);
        plan.needs_installation &= !self.is_own_cluster;
        plan
    }

    /// Begins to answer the workers of a job, whose items are these files.
    pub(crate) fn serve(&self, job: JobId, files: Vec<PathBuf>) -> Result<(), Failure> {
        self.server.add(job, files).or_fail()
    }

    pub(crate) fn end(&self, job: JobId) {
        self.server.remove(job);
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.server.check().or_fail()
    }

    /// Returns the reason for a task that has met refusals, and remembers them for the hint.
    pub(crate) fn explain(&mut self, refused: &[RawPath]) -> String {
        let grants = self.source.grants.read();
        let record = self.source.record.lock();
        refused.iter().for_each(|path| self.remedies.add(&grants, &record, path));
        let names = refused.iter().map(|path| typed_from(path, &grants.folder));
        format!("it needs {}, which tasks may not use", first_few(names.collect()))
    }

    /// Applies all changes of a task and notes that in the journal, or says why none is applied.
    pub(crate) fn bring_home(
        &mut self,
        (mut report, outputs): (Report, &[Output]),
        origin: Origin,
        journal: &mut Journal,
    ) -> Result<Option<Unwritten>, Failure> {
        drop_caches(&mut report, &self.source.grants.read());
        drop_refreshed_indexes(&mut report, &self.source.grants.read(), outputs, &self.client);
        if report == Report::default() {
            return Ok(None);
        }
        let mark = Mark::of(origin.job, origin.task);
        let steps = self
            .transactions
            .get_or_insert_with(|| Transactions::new(journal.path(), folder_of_logs()));
        steps.begin(mark).context(|| "write the log of changes".into())?;
        let mut homecoming = Homecoming {
            client: &self.client,
            steps,
            writers: &mut self.writers,
            umask: self.umask,
            origin,
            new_trees: Vec::new(),
        };
        let mut lock = None;
        let applied = homecoming.apply(&self.source.grants, &report, outputs, &mut lock);
        let Homecoming { new_trees, .. } = homecoming;
        let marked = if applied.is_ok() { journal.add_mark(mark) } else { Ok(()) };
        let is_committed = applied.is_ok() && marked.is_ok();
        steps.end(is_committed).context(|| "clear up after the changes of a task".into())?;
        marked?;
        if is_committed && let Some(grants) = &mut lock {
            for tree in new_trees {
                if grants.boundary.reach(&tree, Found::Folder) != Reach::Changeable {
                    grants.boundary.trees.insert(tree);
                }
            }
            // A consulted file counts too: the log that has come beside it fits no other version.
            for placement in report
                .placements
                .iter()
                .filter(|it| it.is_moved || !matches!(it.body, Body::Kept | Body::NewFolder))
            {
                grants.placed.insert(placement.path.to_path_buf(), (origin.job, origin.task));
            }
        }
        drop(lock);
        let (path, why, is_conflict) = match applied {
            Ok(()) => return Ok(None),
            Err(Obstacle::Cluster(error)) => return Err(error).or_fail(),
            Err(Obstacle::Conflict(path, why)) => (path, why, true),
            Err(Obstacle::Refused(path, why)) => (path, why, false),
            Err(Obstacle::Outside(path)) => {
                self.explain(&[RawPath::of(&path)]);
                (path, "tasks may not change it, or link to it".to_owned(), false)
            }
        };
        Ok(Some(Unwritten {
            text: format!("{}: {why}", self.address_of(&path, origin, outputs)),
            is_conflict,
        }))
    }

    /// Prints the notes of the run's end, and returns what may help the tasks that have failed.
    pub(crate) fn conclude(&self) -> Hints {
        let grants = self.source.grants.read();
        let record = self.source.record.lock();
        // A copy on the user's own machine has not left it.
        if !(self.is_own_cluster && record.has_copied) {
            output::notes(Code::Sending, private_files(&grants, &record.sent));
        }
        let lacking = record.lacking_in_copy.iter().map(|path| typed_from(path, &grants.folder));
        let lacking = Vec::from_iter(lacking);
        output::notes(
            Code::MissedFiles,
            (!lacking.is_empty()).then(|| {
                format!(
                    "a worker without FUSE cannot tell whether tasks have missed {}",
                    first_few(lacking)
                )
            }),
        );
        let copy = record.refused_copy.as_ref().map(|size| {
            format!(
                "--copy sends workers without FUSE all that tasks may change, read or not: {size}"
            )
        });
        let unseen = record.has_copied.then(|| {
            "a worker without FUSE has only the files that --dry-run names; --include adds others".to_owned()
        });
        let hidden = record.hidden.iter().filter(|path| !is_key_folder(path));
        let hidden = Vec::from_iter(hidden.map(|path| typed_from(path, &grants.folder)));
        let hidden = (!hidden.is_empty()).then(|| {
            format!(
                "tasks have looked for {}, and have not got yours; --include opens such a path",
                first_few(hidden)
            )
        });
        Hints { remedy: self.remedies.hint(&grants.folder), guess: copy.or(unseen).or(hidden) }
    }

    /// Returns the source of a task's version for `remuda get`, or else the task and the path.
    fn address_of(&self, path: &Path, origin: Origin, outputs: &[Output]) -> String {
        let folder = &self.source.grants.read().folder;
        let task = format!("job:{}/{}", origin.job, origin.task);
        let name = output_name(path, folder);
        if outputs.iter().any(|output| output.name == name) {
            return quoted(&format!("{task}/{}", String::from_utf8_lossy(&name)));
        }
        format!("{} (of {task})", typed_from(path, folder))
    }
}
