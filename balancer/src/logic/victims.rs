//! Chooses the running tasks that make room for waiting ones of a higher priority.
//!
//! The planner says which job a worker would get next. Tasks go only if that job can then start.

use std::cmp::Reverse;

use proto::access::OwnerId;
use proto::ids::NodeId;
use proto::time::Instant;

use super::plan::{JobView, Resources, WorkerView, next_job};
use super::workers::RunningTask;

/// The most waiting tasks for which one search makes room. The next search goes on.
const TASKS_PER_SEARCH: usize = 256;

/// A running task that can be preempted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) task: RunningTask,
    pub(super) owner: OwnerId,
    pub(super) rank: i32,
    pub(super) priority: i32,
    pub(super) needs: Resources,
    pub(super) since: Instant,
}

/// A worker as it will be once the tasks that are already leaving have ended.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) view: WorkerView,
    pub(super) candidates: Vec<Candidate>,
}

impl Candidate {
    /// A rank counts across owners, and a priority among the jobs of one owner.
    fn yields_to(&self, job: &JobView) -> bool {
        self.rank < job.rank
            || self.rank == job.rank && self.owner == job.owner.id && self.priority < job.priority
    }

    /// The lowest goes first: by priority, and then the one that has done the least work.
    fn worth(&self) -> (i32, i32, Reverse<Instant>) {
        (self.rank, self.priority, Reverse(self.since))
    }
}

impl Host {
    /// Returns the tasks that must go so that one task of the job can start. None of them could stay, and all
    /// yield to `urgent`.
    fn room_for(&self, job: &JobView, urgent: &JobView) -> Option<Vec<Candidate>> {
        let is_enough = |gone: &[Candidate]| {
            let mut view = self.view.clone();
            gone.iter().for_each(|candidate| view.remove(&candidate.needs));
            view.startable_count(&job.needs) > 0
        };
        let mut gone = self.candidates.clone();
        gone.retain(|candidate| candidate.yields_to(urgent));
        gone.sort_by_key(Candidate::worth);
        let count = (0..=gone.len()).find(|count| is_enough(&gone[..*count]))?;
        gone.truncate(count);
        // An earlier one may hold nothing that the job lacks, such as a task without a GPU.
        for position in (0..count).rev() {
            let spared = gone.remove(position);
            if !is_enough(&gone) {
                gone.insert(position, spared);
            }
        }
        Some(gone)
    }
}

/// Returns the tasks to preempt, each with its worker.
pub(super) fn choose(mut hosts: Vec<Host>, mut jobs: Vec<JobView>) -> Vec<(NodeId, RunningTask)> {
    let mut victims = Vec::new();
    for _ in 0..TASKS_PER_SEARCH {
        jobs.retain(|job| job.pending_count > 0);
        let offers = hosts.iter().enumerate().filter_map(|(position, host)| {
            let job = next_job(&host.view, &mut jobs)?;
            Some((position, host.room_for(job, job)?))
        });
        // Room that is becoming free anyway costs nothing, and so comes first.
        let cost = |gone: &[Candidate]| {
            let dearest = gone.last().map(Candidate::worth);
            (dearest.map(|(rank, priority, _)| (rank, priority)), gone.len(), dearest)
        };
        let Some((position, gone)) = offers.min_by_key(|(_, gone)| cost(gone)) else { break };
        let host = &mut hosts[position];
        for candidate in gone {
            host.view.remove(&candidate.needs);
            host.candidates.retain(|other| other.task != candidate.task);
            victims.push((host.view.worker, candidate.task));
        }
        if let Some(job) = next_job(&host.view, &mut jobs) {
            job.pending_count -= 1;
            job.busy_count += 1;
            host.view.add(&job.needs);
        }
    }
    victims
}

/// Returns tasks that make room for another owner's job whose turn comes before that of an urgent one. That
/// changes the shares, so nothing else may be leaving, and the next search looks again.
pub(super) fn clear_the_way(hosts: &[Host], mut jobs: Vec<JobView>) -> Vec<(NodeId, RunningTask)> {
    let of_host = |host: &Host| {
        let first = next_job(&host.view, &mut jobs)?.clone();
        let mut behind = jobs.iter().filter(|job| {
            job.owner.id != first.owner.id
                && job.rank == first.rank
                && !job.refused_by.contains(&host.view.worker)
        });
        let urgent =
            behind.find(|job| host.room_for(job, job).is_some_and(|gone| !gone.is_empty()))?;
        let gone = host.room_for(&first, urgent)?;
        Some(gone.iter().map(|candidate| (host.view.worker, candidate.task)).collect())
    };
    hosts.iter().find_map(of_host).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proto::ids::JobId;
    use proto::messages::task::ResourceAmount;

    use super::super::amounts::Amounts;
    use super::super::plan::tests::{job, worker};
    use super::*;

    fn needs(cpus: u64, gpus: u64) -> Resources {
        let gpus = (gpus > 0).then(|| ResourceAmount::new("gpu", gpus));
        Resources { resources: Amounts::of(gpus), ..Resources::new(1000 * cpus, 0) }
    }

    /// Returns a worker with four CPUs and a GPU. Its tasks have these needs, and began in this order.
    fn host(id: u128, running: &[Resources]) -> Host {
        let mut view = worker(id, 4, 0, 0.0);
        view.capacity.resources = needs(0, 1).resources;
        running.iter().for_each(|needs| view.add(needs));
        let candidate = |(task, needs): (u64, &Resources)| Candidate {
            task: (JobId(id), task, 1),
            owner: OwnerId::NONE,
            rank: 0,
            priority: 0,
            needs: *needs,
            since: Instant(task),
        };
        Host { view, candidates: (0..).zip(running).map(candidate).collect() }
    }

    fn chosen(hosts: &[Host], job: JobView) -> Vec<(u128, u64)> {
        let victims = choose(hosts.to_vec(), vec![job]);
        victims.into_iter().map(|(worker, (_, task, _))| (worker.0, task)).collect()
    }

    #[test]
    fn no_more_tasks_go_than_needed_and_the_youngest_first() {
        let urgent = |count, needs| JobView { rank: 1, needs, ..job(9, count, 0, None) };
        let one = needs(1, 0);
        let full = host(1, &[needs(1, 1), one, one, one]);
        let only = std::slice::from_ref(&full);
        assert_eq!(chosen(only, urgent(2, one)), [(1, 3), (1, 2)]);
        assert_eq!(chosen(only, urgent(5, needs(1, 1))), [(1, 0)], "only that one has the GPU");
        assert_eq!(chosen(only, urgent(1, needs(5, 0))), []);
        let wide = host(2, &[needs(2, 0), needs(2, 0)]);
        assert_eq!(chosen(&[full.clone(), wide], urgent(1, needs(2, 0))), [(2, 1)]);
        let emptying = host(3, &[one, one, one]);
        assert_eq!(chosen(&[full, emptying], urgent(1, one)), []);
    }

    #[test]
    fn an_urgent_job_makes_room_for_another_owner_whose_turn_is_first() {
        let hosts = [host(1, &[needs(1, 0); 4])];
        let mut other = job(8, 5, 0, None);
        other.owner.id = OwnerId(7);
        let mut own = job(9, 1, 0, None);
        own.owner.load = 4.0;
        assert_eq!(clear_the_way(&hosts, vec![other.clone(), own.clone()]), []);
        own.priority = 1;
        assert_eq!(choose(hosts.to_vec(), vec![other.clone(), own.clone()]), []);
        assert_eq!(clear_the_way(&hosts, vec![other, own]), [(NodeId(1), (JobId(1), 3, 1))]);
    }

    #[test]
    fn a_priority_counts_only_among_the_jobs_of_one_owner() {
        let hosts = [host(1, &[needs(4, 0)])];
        let mut waiting = job(9, 1, 0, None);
        assert_eq!(chosen(&hosts, waiting.clone()), []);
        waiting.priority = 1;
        assert_eq!(chosen(&hosts, waiting.clone()), [(1, 0)]);
        waiting.owner.id = OwnerId(7);
        assert_eq!(chosen(&hosts, waiting), []);
    }
}
