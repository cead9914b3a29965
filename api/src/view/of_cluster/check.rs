//! Checks that the data of all names and jobs is on storage.

use std::collections::BTreeMap;

use client::logic::check::{Checkup, Harm, Harmed};
use client::{ClientError, Depth};
use proto::keepers::Keepers;
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::view::words::DataState;

/// The options of [`Cluster::check_data`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckOptions {
    /// True if the storage nodes read every replica and verify its digest.
    pub verify: bool,
    /// True if an admin gives up the data that is lost. Data that is away is never given up.
    pub give_up: bool,
}

/// The result of a check of the stored data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct DataCheck {
    /// The number of names that were checked.
    pub names: u64,
    /// The number of jobs that were checked.
    pub jobs: u64,
    /// The blocks that were looked up. One that several files share may count more than once.
    pub blocks: u64,
    /// The size of these blocks.
    pub bytes: u64,
    /// True if every replica was read.
    pub verified: bool,
    /// The names and jobs whose data is missing or has too few replicas, the worst first.
    pub findings: Vec<DataFinding>,
    /// The storage nodes that may hold data, and did not answer.
    #[serde(rename = "silent")]
    pub unresponsive: Vec<Uuid>,
    /// The register shards that went on without most of their replicas, and are not given up.
    pub reset_shards: u64,
}

/// A name or a job whose data is missing or has too few replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct DataFinding {
    /// `lost`: no storage node has some block. `away`: one that does not answer may have it.
    pub state: DataState,
    /// The job, or null for a name.
    pub job: Option<Uuid>,
    /// The name, or the name of the job.
    pub name: String,
    /// Its owner, if it has one.
    pub owner: String,
    /// The blocks that are known to be missing.
    pub missing_blocks: u64,
    /// The blocks with too few replicas.
    pub lacking_blocks: u64,
    /// True if a missing block may name further ones. Garbage collection then waits, unless it is given up.
    pub hides_more: bool,
}

/// # Checks
impl Cluster {
    /// Checks the data of all names and jobs, as `remuda check` does. `progress` gets the counts so
    /// far. The findings of an admin replace those in [`Cluster::health`].
    pub fn check_data(
        &self,
        options: CheckOptions,
        mut progress: impl FnMut(&DataCheck),
    ) -> Result<DataCheck> {
        let client = self.client();
        let (keepers, may_report) = client.keepers()?;
        if options.give_up && !may_report {
            return Err(Error::invalid(
                "only an admin can give up data, and all masters must be upgraded",
            ));
        }
        let jobs = keepers.keepers.iter().filter(|it| it.job.is_some()).count() as u64;
        let names = keepers.keepers.iter().filter(|it| it.is_name()).count() as u64;
        let mut found = DataCheck { names, jobs, verified: options.verify, ..DataCheck::default() };
        let depth = if options.verify { Depth::Verify } else { Depth::Count };
        let mut checkup = client.check_keepers::<ClientError>(&keepers, depth, &mut |blocks| {
            found.blocks += blocks.len() as u64;
            found.bytes += blocks.iter().map(|(it, _)| it.length).sum::<u64>();
            progress(&found);
            Ok(())
        })?;
        if checkup.missing().next().is_some() {
            self.check_changed(&mut checkup, depth)?;
        }
        found.reset_shards = client.loss_state()?.0.reset_shard_count;
        if options.give_up {
            client.give_up(&mut checkup, std::mem::take(&mut found.reset_shards))?;
        }
        if may_report {
            client.report_checkup(&keepers, &checkup)?;
        }
        checkup.harmed.sort_by_key(|it| it.harm);
        found.findings = checkup.harmed.into_iter().map(DataFinding::of).collect();
        found.unresponsive = checkup.silent_nodes.iter().map(|it| it.to_uuid()).collect();
        Ok(found)
    }

    /// Looks again at the harmed keepers that have changed during the check. Garbage collection may
    /// have taken what they no longer need.
    fn check_changed(&self, checkup: &mut Checkup, depth: Depth) -> Result<()> {
        let (now, _) = self.client().keepers()?;
        let current: BTreeMap<_, _> = now.keepers.iter().map(|it| (it.to_string(), it)).collect();
        let current = |it: &Harmed| current.get(&it.keeper.to_string()).copied();
        let changed = checkup.harmed.extract_if(.., |it| current(it) != Some(&it.keeper));
        let keepers: Vec<_> = changed.filter_map(|it| current(&it).cloned()).collect();
        if !keepers.is_empty() {
            let changed = Keepers { keepers, ..now };
            let again =
                self.client().check_keepers::<ClientError>(&changed, depth, &mut |_| Ok(()))?;
            checkup.harmed.extend(again.harmed);
        }
        Ok(())
    }
}

impl DataFinding {
    fn of(harmed: Harmed) -> DataFinding {
        DataFinding {
            state: match harmed.harm {
                Harm::Away => DataState::Away,
                Harm::Lacking => DataState::Lacking,
                Harm::GivenUp => DataState::GivenUp,
                _ => DataState::Lost,
            },
            job: harmed.keeper.job.map(|it| it.to_uuid()),
            name: harmed.keeper.name,
            owner: harmed.keeper.owner,
            missing_blocks: harmed.missing_count,
            lacking_blocks: harmed.lacking_count,
            hides_more: harmed.hides_more,
        }
    }
}
