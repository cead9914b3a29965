//! Answers the query for the tasks that wait for workers.

use std::collections::BTreeMap;

use proto::ids::LogIndex;
use proto::messages::demand::{DemandEntry, DemandList, DemandQuery};
use proto::record::encode;

use crate::logic::replicated::cluster::Cluster;
use crate::logic::requests::query_context::{ANSWER_BYTES, QueryContext};

/// The most jobs of one reply. Decoding a description takes a few microseconds (an estimate).
const JOBS: usize = 5_000;

pub(super) fn list(query: &DemandQuery, cluster: &Cluster, around: &QueryContext<'_>) -> Vec<u8> {
    let mut open = cluster.open_jobs.by_index().range(LogIndex(query.first_index)..);
    let mut jobs = Vec::new();
    let mut bytes = 0;
    // The tasks that may still start under each named limit follow from these counts.
    let mut used: BTreeMap<String, u64> = BTreeMap::new();
    for (_, id) in open.by_ref().take(JOBS) {
        let job = &cluster.jobs[id];
        let unfinished = job.startable_count();
        // Any worker that comes for the tasks of a flow also runs its planner.
        let has_tasks = |id| cluster.jobs.get(id).is_some_and(|job| job.startable_count() > 0);
        if unfinished == 0 || job.growth.planned_jobs.iter().any(has_tasks) {
            continue;
        }
        let Some(full) = job.description() else { continue };
        let options = full.options();
        let running = (around.running)(*id).min(unfinished);
        for (name, _) in &options.at_most {
            *used.entry(name.clone()).or_default() += running;
        }
        bytes += job.record.len();
        if !job.is_held {
            let large = job.added.large.len().min(unfinished);
            let large_running = (around.running_large)(*id).min(large).min(running);
            let counts = [(large_running, large), (running - large_running, unfinished - large)];
            jobs.push((full.description, options, counts));
        }
        if bytes >= 4 * ANSWER_BYTES {
            break;
        }
    }
    let mut sums = BTreeMap::<_, [u64; 3]>::new();
    for (job, options, counts) in jobs {
        // The job's own limit has an empty name.
        used.insert(String::new(), counts[0].0 + counts[1].0);
        let time_us = options.needed_time(job.time_limit).as_micros();
        let resources: Vec<String> =
            job.resources.iter().map(|(name, amount)| format!("{name}={amount}")).collect();
        let memories =
            [(options.second_memory_bytes, 0), (job.memory_bytes, options.second_memory_bytes)];
        for (memory, (running, unfinished)) in
            memories.into_iter().zip(counts).filter(|it| it.1.1 > 0)
        {
            let room = |(name, most): &(String, u64)| most.saturating_sub(used[name]);
            let waiting =
                options.at_most.iter().map(room).fold(unfinished.saturating_sub(running), u64::min);
            for (name, _) in &options.at_most {
                *used.entry(name.clone()).or_default() += waiting;
            }
            let size = (job.owner.clone(), resources.join(","), job.cpu_milli, memory, time_us);
            let [waiting_sum, running_sum, unfinished_sum] = sums.entry(size).or_default();
            *waiting_sum += waiting;
            *running_sum += running;
            *unfinished_sum += unfinished;
        }
    }
    let mut entries = Vec::new();
    for ((owner, resources, cpu_milli, (memory_bytes, second_memory_bytes), time_us), counts) in
        sums
    {
        let [waiting_count, running_count, unfinished_count] = counts;
        let entry = DemandEntry {
            waiting_count,
            running_count,
            unfinished_count,
            cpu_milli,
            memory_bytes,
            time_us,
            second_memory_bytes,
            ..DemandEntry::default()
        };
        entries.extend(encode(&entry, &[owner.as_bytes(), resources.as_bytes()]));
    }
    let next = open.next().map_or(0, |(index, _)| index.0);
    encode(&DemandList { index: cluster.applied.0, next, ..DemandList::default() }, &[&entries])
}
