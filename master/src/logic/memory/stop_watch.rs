//! Decides from the balancers' reports when cancelled tasks have stopped. This is the leader's soft state.

use std::collections::BTreeMap;

use proto::ids::{Incarnation, JobId, LogIndex, NodeId};
use proto::messages::node::{LeaseRenew, StoppingTasks};

use super::stopped_workers::StoppedWorkers;
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::work::stops::Stop;

#[derive(Debug, Default)]
pub(crate) struct StopWatch {
    /// The last report of each group.
    reports: BTreeMap<u64, Report>,
}

#[derive(Debug)]
struct Report {
    known_index: LogIndex,
    /// The finding for the jobs up to this index, because a worker has not been heard.
    unsure: (LogIndex, Finding),
    jobs: BTreeMap<JobId, Finding>,
}

/// What is known of a job's cancelled tasks. The greatest finding counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Stopped,
    OnSilentWorker,
    MayRun,
}

impl StopWatch {
    /// Takes the renewal of a group's primary. Returns the commands to propose, which may be repeated.
    pub(crate) fn renewed(
        &mut self,
        renew: &LeaseRenew,
        items: &[StoppingTasks],
        group: u64,
        cluster: &Cluster,
        stopped: &StoppedWorkers,
    ) -> Vec<Command> {
        if cluster.stops.jobs.is_empty() {
            self.reports.clear();
            return Vec::new();
        }
        self.reports.insert(group, Report::of(renew, items, group, cluster, stopped));
        // One group paces the proposals.
        if cluster.nodes.groups.keys().next() != Some(&group) {
            return Vec::new();
        }
        let ended = cluster.stops.jobs.iter().filter_map(|(&job, stop)| {
            let findings = cluster.nodes.groups.keys().map(|group| {
                self.reports.get(group).map_or(Finding::MayRun, |it| it.finding(job, stop))
            });
            let is_silent = match findings.max()? {
                Finding::Stopped => false,
                Finding::OnSilentWorker if !stop.is_silent => true,
                Finding::OnSilentWorker | Finding::MayRun => return None,
            };
            Some(Command::TasksStopped { job, stop_index: stop.index, is_silent })
        });
        ended.collect()
    }
}

impl Report {
    fn of(
        renew: &LeaseRenew,
        items: &[StoppingTasks],
        group: u64,
        cluster: &Cluster,
        stopped: &StoppedWorkers,
    ) -> Report {
        let mut jobs = BTreeMap::new();
        for item in items {
            let job = JobId::from(item.job_uuid);
            let worker = NodeId::from(item.worker_uuid);
            let incarnation = Incarnation(item.incarnation);
            // A worker that has moved leaves its old group without a last inventory. Its new group has that.
            let is_here = cluster.nodes.is_worker(worker, incarnation)
                && cluster.nodes.nodes[&worker].group == group
                && !stopped.has(worker, incarnation);
            let is_gone = !worker.is_nil() && !is_here;
            let goes_on = cluster.jobs.get(&job).is_some_and(|job| !job.state.is_final());
            let finding = match item.is_silent {
                _ if is_gone || item.is_foreign == 1 && goes_on => Finding::Stopped,
                0 => Finding::MayRun,
                _ => Finding::OnSilentWorker,
            };
            let known = jobs.entry(job).or_insert(finding);
            *known = finding.max(*known);
        }
        // No report covers what this master has yet to apply, because that may end a job.
        let known_index = LogIndex(renew.known_index).min(cluster.applied);
        let of_unheard =
            if renew.awaits_worker == 1 { Finding::MayRun } else { Finding::OnSilentWorker };
        Report { known_index, unsure: (LogIndex(renew.unsure_index), of_unheard), jobs }
    }

    fn finding(&self, job: JobId, stop: &Stop) -> Finding {
        let of_others = match self.unsure {
            _ if stop.index > self.known_index => Finding::MayRun,
            (index, finding) if stop.submitted_index <= index => finding,
            _ => Finding::Stopped,
        };
        self.jobs.get(&job).map_or(of_others, |finding| of_others.max(*finding))
    }
}

#[cfg(test)]
mod tests {
    use proto::status::Role;

    use super::*;
    use crate::logic::replicated::machines::registration::Registration;

    #[test]
    fn a_late_worker_counts_only_while_it_is_in_the_group_and_has_not_stopped() {
        let mut cluster = Cluster::founded();
        let worker = Registration::bare(NodeId(2), Role::Worker);
        cluster.nodes.register(Registration::bare(NodeId(1), Role::Balancer), LogIndex(1));
        cluster.nodes.register(worker.clone(), LogIndex(2));
        let group = cluster.nodes.nodes[&worker.node].group;
        let finding = |node: NodeId, group: u64, stopped: &StoppedWorkers| {
            let item = StoppingTasks {
                job_uuid: JobId(7).to_wire(),
                worker_uuid: node.to_wire(),
                incarnation: worker.incarnation.0,
                ..StoppingTasks::default()
            };
            Report::of(&LeaseRenew::default(), &[item], group, &cluster, stopped).jobs[&JobId(7)]
        };
        let mut stopped = StoppedWorkers::default();
        assert_eq!(finding(worker.node, group, &stopped), Finding::MayRun);
        assert_eq!(finding(worker.node, group + 1, &stopped), Finding::Stopped, "it has moved");
        assert_eq!(finding(NodeId(3), group, &stopped), Finding::Stopped, "it is forgotten");
        stopped.add(worker.node, worker.incarnation, &cluster.nodes);
        assert_eq!(finding(worker.node, group, &stopped), Finding::Stopped);
    }
}
