//! Hands the names and the ended jobs of one owner over to a person.

use std::sync::Arc;

use proto::messages::space::OwnerTransfer;
use proto::record::{Record, RecordError};
use proto::status::ErrorCode;

use super::access_changes::text;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::{Change, Cluster};

/// Decodes an `owner_transfer` record into its change.
pub(crate) fn owner_transfer(record: &Record<'_>) -> Result<Change, RecordError> {
    let (_, [from, to]) = record.open::<OwnerTransfer, 2>()?;
    let from = text(from);
    let to = text(to);
    Ok(Box::new(move |cluster, entry| {
        cluster.hand_over(&from, &to).err().unwrap_or_else(|| Output::done(entry.index))
    }))
}

impl Cluster {
    fn hand_over(&mut self, from: &str, to: &str) -> Result<(), Output> {
        let refused = |code, text: String| Err(Output::refused(code, text));
        if !self.access.people.contains_key(to) {
            return refused(ErrorCode::NotFound, format!("{to:?} is no person of this cluster"));
        } else if let count @ 1.. = self.open_jobs.count(from) {
            let text =
                format!("{count} jobs of {from:?} have not ended: wait for them, or cancel them");
            return refused(ErrorCode::Invalid, text);
        }
        let names = self.access.name_owners.iter().filter(|(_, owner)| *owner == from);
        let names = Vec::from_iter(names.map(|(key, _)| key.clone()));
        let jobs = self.jobs_by_index.values().filter(|id| self.jobs[*id].owner == from);
        let jobs = Vec::from_iter(jobs.copied());
        if names.is_empty() && jobs.is_empty() {
            return refused(ErrorCode::NotFound, format!("{from:?} has no names and no jobs"));
        }
        self.access.name_owners.extend(names.into_iter().map(|key| (key, to.to_owned())));
        for id in jobs {
            to.clone_into(&mut Arc::make_mut(&mut self.jobs[&id]).owner);
            self.review_expiry(id);
        }
        // The next round counts the bytes of both.
        self.collections.note_released();
        Ok(())
    }
}
