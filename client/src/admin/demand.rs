//! Reads which tasks wait for workers.

use std::collections::BTreeMap;

use proto::messages::demand::{DemandEntry, DemandQuery};
use proto::record::Records;
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::connection::reply::unreadable;
use crate::error::ClientError;
use crate::logic::demand::{Demand, TaskSize};

impl Client {
    /// Counts the unfinished tasks by owner and size, without those of jobs that are held or wait
    /// for other jobs.
    ///
    /// # Errors
    /// [`ClientError`].
    pub fn demand(&self) -> Result<Vec<Demand>, ClientError> {
        let mut all = Vec::new();
        let mut first_index = 0;
        loop {
            let reply = self.ask(&DemandQuery { first_index, ..DemandQuery::default() }, &[])?;
            let (list, [entries]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
            for record in Records::of(entries) {
                let opened = record.and_then(|it| it.open::<DemandEntry, 2>());
                let (entry, parts) = opened.map_err(unreadable)?;
                let [owner, resources] = parts.map(String::from_utf8_lossy);
                all.push(Demand {
                    owner: owner.into_owned(),
                    size: TaskSize {
                        cpu_milli: entry.cpu_milli,
                        memory_bytes: entry.memory_bytes,
                        second_memory_bytes: entry.second_memory_bytes,
                        time: Duration(entry.time_us),
                        resources: amounts(&resources),
                    },
                    waiting_count: entry.waiting_count,
                    running_count: entry.running_count,
                    unfinished_count: entry.unfinished_count,
                });
            }
            first_index = list.next;
            if first_index == 0 {
                return Ok(all);
            }
        }
    }
}

fn amounts(text: &str) -> BTreeMap<String, u64> {
    let pairs = text.split(',').filter_map(|it| it.split_once('='));
    pairs.filter_map(|(name, amount)| Some((name.to_owned(), amount.parse().ok()?))).collect()
}
