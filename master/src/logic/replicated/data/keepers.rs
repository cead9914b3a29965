//! Lists the names and jobs with the files that they need. All other stored data is garbage.

use proto::access::Reader;
use proto::description::{JobDescription, NamedFile};
use proto::ids::{FileId, JobId};
use proto::keepers::{Keeper, Keepers, SegmentUse};
use proto::messages::job::JobSubmit;
use proto::name::{self, Pointer};
use proto::record::Record;
use proto::status::RootKind;
use proto::wire::{WireUuid, items_of};

use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::people::access_changes::text;
use crate::logic::replicated::work::jobs::Job;

impl Cluster {
    /// Lists the names in their order, and then the jobs in the order of submission.
    #[must_use]
    pub fn keepers(&self) -> Keepers {
        let names = self.keyspace.range(name::PREFIX, &[]).filter_map(|(key, value)| {
            Some(Keeper {
                name: text(key.strip_prefix(name::PREFIX)?),
                owner: self.access.name_owners.get(key).cloned().unwrap_or_default(),
                files: vec![Pointer::decode(&value.bytes).ok()?.into()],
                ..Keeper::default()
            })
        });
        let jobs = self.jobs_by_index.values().map(|id| self.keeper_of(*id, &self.jobs[id]));
        let storage = self.rings.standings().filter(|it| it.may_hold_data()).filter_map(|it| {
            let known = &self.nodes.nodes.get(&it.place.node)?.registration;
            Some((known.node, known.address.clone()))
        });
        let is_open = self.collections.lacks_live_set() && !self.is_deletion_paused();
        let mut keepers = Vec::from_iter(names.chain(jobs));
        if !self.trash.entries.is_empty() {
            // Only garbage collection walks what is replaced, whoever has it.
            keepers.resize_with(keepers.len().max(1), Keeper::default);
            keepers[0].replaced.extend(self.trash.files());
        }
        Keepers {
            index: self.applied,
            open_round: is_open.then(|| self.collections.round()),
            storage: storage.collect(),
            given_up: self.losses.given_up.clone(),
            keepers,
        }
    }

    /// Lists only the keepers that a reader may read.
    pub(crate) fn keepers_for(&self, reader: Reader) -> Keepers {
        let mut all = self.keepers();
        if reader != Reader::All {
            all.open_round = None;
            all.keepers.retain(|keeper| match keeper.job {
                Some(id) => self.may_read_job(reader, id),
                None => keeper.is_name() && self.may_read_name(reader, keeper.name.as_bytes()),
            });
            // The first keeper has the trash of everybody.
            all.keepers.iter_mut().for_each(|keeper| keeper.replaced.clear());
            // The ID of a loss of one block is its address.
            all.given_up.clear();
        }
        all
    }

    fn keeper_of(&self, id: JobId, job: &Job) -> Keeper {
        let outcomes =
            job.segments.iter().map(|it| (it.file, SegmentUse::Outcomes(it.tasks.clone())));
        let logs = self.attempt_logs.get(&id).into_iter().flatten();
        let logs = logs.map(|((first, _), log)| {
            let tasks = *first..log.end;
            let used = if log.keeps_files {
                SegmentUse::Outcomes(vec![tasks])
            } else {
                SegmentUse::Streams(tasks)
            };
            (log.segment, used)
        });
        let [checkpoints, mut replaced] = self.checkpoint_trees(id, job);
        replaced.extend(self.backups.replaced.get(&id).into_iter().flatten());
        Keeper {
            job: Some(id),
            name: job.name.clone(),
            owner: job.owner.clone(),
            files: [files_of(&job.record), checkpoints, job.growth.files().collect()].concat(),
            segments: outcomes.chain(logs).filter(|(file, _)| !file.is_nil()).collect(),
            replaced,
        }
    }
}

/// Returns the files that a `job_submit` record refers to. The masters have checked the record.
pub(crate) fn files_of(record: &[u8]) -> Vec<NamedFile> {
    let opened = Record::first(record).and_then(|it| it.open::<JobSubmit, 3>());
    let Ok((_, [_, listed, description])) = opened else { return Vec::new() };
    let mut files = JobDescription::decode(description).map(|it| it.files()).unwrap_or_default();
    for &file in items_of::<WireUuid>(listed).unwrap_or_default() {
        let file = FileId::from(file);
        if files.iter().all(|it| it.file != file) {
            files.push(NamedFile { file, kind: RootKind::File, length: 0 });
        }
    }
    files.retain(|it| !it.file.is_nil());
    files
}
