//! Tells which parts of a whole job ran the same program.

use proto::ids::{FileId, JobId};
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::reuse::checkpoint_version;

/// All that a retry can repair.
#[derive(PartialEq)]
struct Version {
    description: FileId,
    program_in_place: Option<FileId>,
}

impl Client {
    /// Returns the version of each part. The first job has version 1, and each other program, list
    /// of arguments, environment or folder has the next number.
    pub fn versions(&self, whole: &WholeJob) -> Result<Vec<u32>, ClientError> {
        let first = self.first_job(&whole.parts()[0].summary)?;
        if first == whole.id() {
            return self.versions_of_first(whole);
        }
        // A retry alone has the number that it has among all parts.
        let all = self.whole(first)?;
        let versions = self.versions_of_first(&all)?;
        Ok(vec![all.position_of(whole.id()).map_or(1, |position| versions[position])])
    }

    /// Returns the time since tasks could first start with the version of the part `job`.
    pub fn age_of_version(&self, job: JobId) -> Result<Duration, ClientError> {
        self.catch_up()?;
        let whole = self.whole_of_original(job)?;
        let versions = self.versions(&whole)?;
        let own = whole.position_of(job).map(|position| versions[position]);
        let same = whole.parts().iter().zip(versions).filter(|(_, version)| Some(*version) == own);
        let ages = same.filter_map(|(part, _)| Some(part.summary.time_since(part.ready()?)));
        Ok(ages.max().unwrap_or_default())
    }

    /// Records that a retry runs a new version, although its description does not show that.
    pub fn label_as_repair(&self, retry: JobId) -> Result<(), ClientError> {
        let earlier = self.versions(&self.whole_of_original(retry)?.before(retry))?;
        let mut labels = self.labels(retry)?;
        labels.version = next_number(&earlier);
        self.label(retry, &labels);
        Ok(())
    }

    fn versions_of_first(&self, whole: &WholeJob) -> Result<Vec<u32>, ClientError> {
        if whole.has_retries() && self.is_private_job(whole.id())? {
            return Ok(vec![1; whole.parts().len()]);
        }
        let mut versions = Vec::new();
        let mut numbers = vec![1];
        for (position, part) in whole.parts().iter().enumerate().skip(1) {
            // A label spares the reading of descriptions, which may need storage.
            if let labelled @ 1.. = self.labels(part.id())?.version {
                numbers.push(labelled);
                continue;
            }
            for unread in &whole.parts()[versions.len()..=position] {
                versions.push(self.version(unread.id())?);
            }
            let equal =
                versions[..position].iter().rposition(|earlier| *earlier == versions[position]);
            numbers.push(equal.map_or(next_number(&numbers), |equal| numbers[equal]));
        }
        Ok(numbers)
    }

    fn version(&self, job: JobId) -> Result<Version, ClientError> {
        let (full, script) = self.describe_fully(job)?;
        let mut options = full.options();
        // These decide only about checkpoints.
        options.fresh_from = None;
        options.checkpoint_version = None;
        options.results.clear();
        Ok(Version {
            description: checkpoint_version(
                &self.whole_description(full.description)?,
                &options,
                &script,
            )?,
            program_in_place: self.labels(job)?.program_in_place,
        })
    }
}

fn next_number(numbers: &[u32]) -> u32 {
    numbers.iter().max().unwrap_or(&0) + 1
}
