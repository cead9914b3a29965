//! The replicated state, and `apply`, which routes each command to its handler.
//!
//! The state changes only through commands in log order, and `apply` uses nothing but its
//! arguments. All masters that applied the same entries therefore have the same state (invariant
//! 10). See `replies.rs` for the soft state of pending requests.

mod attempt_logs;
mod cancellations;
mod checkpoints;
mod collections;
mod dependencies;
mod followers;
mod grants;
mod merges;
mod reused;
pub(crate) mod rounds;
mod stopping;
pub(crate) mod undo;
mod wholes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::logic::replicated::applying::notices::Notices;
use crate::logic::replicated::rules::Rule;
use imbl::{OrdMap, OrdSet};
use node::logic::ranges::without;
pub use proto::FORMAT;
use proto::ids::{JobId, LogIndex};
use proto::messages::open::Closing;
use proto::messages::part::{ReuseSubmit, ReusedRange};
use proto::name;
use proto::status::{ErrorCode, JobState, Role, TaskState};
use serde::{Deserialize, Serialize};

use crate::logic::replicated::applying::commands::{
    ClientChange, Command, Compare, ReportedRange, ReportedSegment, RequestKey, RingChange, Write,
};
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::history::History;
use crate::logic::replicated::applying::output::{AnsweredRange, Output};
use crate::logic::replicated::applying::sessions::{Admission, Sessions};
use crate::logic::replicated::coordination::keyspace::Keyspace;
use crate::logic::replicated::coordination::locks::Locks;
use crate::logic::replicated::data::backups::Backups;
use crate::logic::replicated::data::collections::Collections;
use crate::logic::replicated::data::losses::Losses;
use crate::logic::replicated::data::merges::SegmentMerges;
use crate::logic::replicated::data::ring::Rings;
use crate::logic::replicated::data::trash::Trash;
use crate::logic::replicated::machines::nodes::Nodes;
use crate::logic::replicated::machines::profiles::Profiles;
use crate::logic::replicated::machines::registration::Registration;
use crate::logic::replicated::people::access::{Access, Actor, Tokens};
use crate::logic::replicated::people::secrets::Secrets;
use crate::logic::replicated::work::attempt_logs::AttemptLogs;
use crate::logic::replicated::work::checkpoints::Checkpoints;
use crate::logic::replicated::work::dependencies::{Dependencies, Retries};
use crate::logic::replicated::work::expiry::Expiry;
pub use crate::logic::replicated::work::grants::FeedEntry;
use crate::logic::replicated::work::grants::Grants;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::limited::Limited;
use crate::logic::replicated::work::open_jobs::OpenJobs;
use crate::logic::replicated::work::read_jobs::ReadJobs;
use crate::logic::replicated::work::retention::{ENTRY_JOBS, REMEMBERED_JOBS, Retention};
use crate::logic::replicated::work::reuses::{Reuse, Reuses};
use crate::logic::replicated::work::stops::Stops;
use crate::logic::replicated::work::submissions::{Submission, digest};

/// The maximum number of listed jobs. Further submissions are refused as busy.
const LISTED_JOBS: usize = 200_000;

/// The replicated state of the masters.
///
/// Never add a serialized field to this struct or to one that it contains. Mark new state with
/// `#[serde(skip)]`; `state.rs` writes it after the bytes of format 1.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// The jobs by UUID.
    #[serde(deserialize_with = "super::maps::read")]
    pub jobs: OrdMap<JobId, Arc<Job>>,
    /// The jobs in submission order.
    #[serde(deserialize_with = "super::maps::read")]
    pub jobs_by_index: OrdMap<LogIndex, JobId>,
    /// The tasks that are granted to each balancer group.
    pub grants: Grants,
    /// The unfinished jobs whose priority or hold flag changed, in log order. Each job appears at
    /// most once.
    #[serde(deserialize_with = "super::maps::read")]
    pub(crate) changed: OrdMap<(LogIndex, JobId), ()>,
    /// The jobs that ended most recently, in log order. Bounded.
    #[serde(deserialize_with = "super::maps::read")]
    pub(crate) ended: OrdMap<(LogIndex, JobId), ()>,
    /// The oldest index from which a feed can resume. A reader that is further behind must start
    /// over.
    pub(crate) feed_floor: LogIndex,
    /// The log index of the newest feed entry.
    pub(crate) feed_index: LogIndex,
    /// The roster and the balancer groups.
    pub nodes: Nodes,
    /// The ring of storage nodes.
    pub rings: Rings,
    /// Names and small values.
    pub keyspace: Keyspace,
    /// The recent replies to each client, for detecting repeated requests.
    pub sessions: Sessions,
    /// The finished and the forgotten jobs, by age.
    pub retention: Retention,
    /// The pending segment merges and the internal jobs that perform them.
    pub merges: SegmentMerges,
    /// The state of garbage collection.
    pub collections: Collections,
    /// The log index of the last applied command.
    pub applied: LogIndex,
    /// The data format that every master reads; 0 before the first upgrade.
    #[serde(skip)]
    pub format: u32,
    /// The jobs that were forgotten early because their clients have read the results.
    #[serde(skip)]
    pub(crate) read_jobs: ReadJobs,
    /// The times at which finished jobs are due to be forgotten. Derived from `jobs`.
    #[serde(skip)]
    pub(crate) expiry: Expiry,
    /// The dependencies between jobs.
    #[serde(skip)]
    pub(crate) dependencies: Dependencies,
    /// The retries of each job; derived from `jobs`.
    #[serde(skip)]
    pub(crate) retries: Retries,
    /// Pairs of a job's original and a job that waits for it task by task. Derived from `jobs`.
    #[serde(skip)]
    pub(crate) followers: OrdSet<(JobId, JobId)>,
    /// The jobs with `--at-most`.
    #[serde(skip)]
    pub(crate) limited: Limited,
    /// The output of attempts that produced no outcome.
    #[serde(skip)]
    pub(crate) attempt_logs: AttemptLogs,
    /// The claims on named locks.
    #[serde(skip)]
    pub(crate) locks: Locks,
    /// The keys and people of a closed cluster.
    #[serde(skip)]
    pub access: Access,
    /// The unfinished jobs; derived from `jobs`.
    #[serde(skip)]
    pub(crate) open_jobs: OpenJobs,
    /// The introductions of the nodes, and the drains.
    #[serde(skip)]
    pub(crate) profiles: Profiles,
    /// The events and the totals.
    #[serde(skip)]
    pub history: History,
    /// The ends of the tokens in the access list.
    #[serde(skip)]
    pub(crate) tokens: Tokens,
    /// The secrets of all people.
    #[serde(skip)]
    pub(crate) secrets: Secrets,
    /// The findings of the last check of the stored data.
    #[serde(skip)]
    pub losses: Losses,
    /// The data that backups need.
    #[serde(skip)]
    pub(crate) backups: Backups,
    /// The submissions for which an equal job was taken.
    #[serde(skip)]
    pub(crate) reuses: Reuses,
    /// The job and the bounds of the tasks of each recent `task_cancel`.
    #[serde(skip)]
    pub(crate) cancellations: OrdMap<LogIndex, (JobId, Range<u64>)>,
    /// The checkpoints of tasks that are not done.
    #[serde(skip)]
    pub(crate) checkpoints: Checkpoints,
    /// The names and jobs that can be brought back.
    #[serde(skip)]
    pub(crate) trash: Trash,
    /// The cancelled tasks in place that may still run.
    #[serde(skip)]
    pub(crate) stops: Stops,
    /// The jobs that the current entry has ended. Empty between entries.
    #[serde(skip)]
    pub(crate) just_ended: Vec<JobId>,
}

/// A decoded request, ready to be applied.
pub(crate) type Change = Box<dyn FnOnce(&mut Cluster, Entry) -> Output>;

impl Cluster {
    /// Returns the state of a new cluster.
    #[must_use]
    pub fn founded() -> Cluster {
        Cluster { format: FORMAT, ..Cluster::default() }
    }

    pub(crate) fn follows(&self, rule: Rule) -> bool {
        self.format >= rule.first_format()
    }

    /// Returns the state of a new closed cluster.
    #[must_use]
    pub fn founded_with(access: Access) -> Cluster {
        let mut cluster = Cluster { access, ..Cluster::founded() };
        cluster.access.privacy = cluster.privacy();
        cluster
    }

    /// Applies one entry.
    pub fn apply(&mut self, index: LogIndex, log_time_us: u64, command: Command) -> Output {
        self.applied = index;
        let standings = self.standings_before(&command);
        let ring = self.rings.newest_members();
        if let Command::Register(new) | Command::Introduce(new, _) = &command
            && self.follows(Rule::TracksLosses)
            && new.role == Role::Storage
            && self
                .nodes
                .nodes
                .get(&new.node)
                .is_some_and(|it| it.registration.incarnation < new.incarnation)
        {
            self.losses.note_restart(index, log_time_us);
        }
        let owner_count = self.open_jobs.owners().len();
        let output = self.carry_out(index, log_time_us, command);
        if self.open_jobs.owners().len() < owner_count {
            self.review_privacy(index);
        }
        if self.follows(Rule::TracksLosses) && self.rings.has_dropped_any(ring.as_ref()) {
            self.losses.doubt(index, log_time_us);
        }
        self.add_consequences(standings, log_time_us);
        output
    }

    fn carry_out(&mut self, index: LogIndex, log_time_us: u64, command: Command) -> Output {
        match command {
            Command::Client(requester, change) => {
                self.apply_client(None, requester, change, index, log_time_us)
            }
            Command::Keyed(key, requester, change) => match self.access.actor(key) {
                Ok(actor) => self.apply_client(Some(&actor), requester, change, index, log_time_us),
                Err(refusal) => refusal,
            },
            Command::FromNode(key, inner) => {
                match (self.access.actor(key), Command::decode_inner(&inner)) {
                    (Ok(_), Some(inner)) => self.apply(index, log_time_us, inner),
                    (Ok(_), None) => {
                        Output::refused(ErrorCode::Malformed, "a node's command is unknown")
                    }
                    (Err(refusal), _) => refusal,
                }
            }
            Command::NodesGone { nodes } => {
                self.remove_gone(&nodes, index, log_time_us);
                Output::Noted
            }
            Command::Register(registration) => self.register(registration, index),
            Command::Introduce(registration, introduction) => {
                self.introduce(registration, introduction, index)
            }
            Command::Complete { worker, incarnation, frame, ranges, segments } => {
                if let Some(node) = self.nodes.nodes.get(&worker)
                    && node.registration.incarnation == incarnation
                    && frame <= node.last_frame
                {
                    return match &node.frame_reply {
                        Some(reply) if frame == node.last_frame => reply.clone(),
                        _ => Output::refused(
                            ErrorCode::TooOld,
                            format!("status frame {frame} was followed by {}", node.last_frame),
                        ),
                    };
                }
                let (again, refused) = self.record_ranges(&ranges, index, log_time_us);
                let mut changed = self.add_segments(segments);
                changed.extend(ranges.iter().filter(|it| !it.segment.is_nil()).map(|it| it.job));
                self.begin_merges(&changed, index, log_time_us);
                let reply = Output::Ranges { index, again, refused };
                if let Some(node) = self.nodes.nodes.get_mut(&worker)
                    && node.registration.incarnation == incarnation
                {
                    node.last_frame = frame;
                    node.frame_reply = Some(reply.clone());
                }
                reply
            }
            Command::LeaseExpired { group, epoch, successor, incarnation } => {
                self.nodes.expire_lease(group, epoch, (successor, incarnation), index);
                Output::Noted
            }
            Command::AuxiliaryNoted { group, epoch, incarnation, is_in_step } => {
                self.nodes.note_auxiliary(group, epoch, incarnation, is_in_step);
                Output::Noted
            }
            Command::AuxiliaryRemoved { group, epoch, node, incarnation } => {
                self.nodes.remove_auxiliary(group, epoch, (node, incarnation));
                Output::Noted
            }
            Command::GroupLost { group, epoch, next_group } => {
                self.dissolve_group(group, epoch, next_group, index);
                Output::Noted
            }
            Command::WorkersSilent { group, epoch, workers } => {
                self.nodes.silence(group, epoch, &workers);
                self.grant_more_of_all(index);
                Output::Noted
            }
            Command::WorkersMoved { moves } => {
                self.nodes.move_workers(&moves, index);
                self.grant_more_of_all(index);
                Output::Noted
            }
            Command::RangesLost { ranges } => {
                let (again, refused) = self.record_ranges(&ranges, index, log_time_us);
                Output::Ranges { index, again, refused }
            }
            Command::RingPassed { passes } => {
                self.rings.pass(&passes);
                Output::Noted
            }
            Command::RingRemoved { nodes } => {
                self.rings.remove_silent(&nodes);
                Output::Noted
            }
            Command::RingReturned { nodes } => {
                self.rings.readmit(&nodes);
                Output::Noted
            }
            Command::RegistersActivated { moves } => {
                if self.follows(Rule::TracksLosses) {
                    self.note_resets(&moves, log_time_us);
                }
                self.rings.activate(&moves);
                Output::RegistersActivated { index }
            }
            Command::Retain => {
                let due = self.retention.take_due(log_time_us);
                due.iter().for_each(|(job, _)| self.forget(*job, log_time_us));
                Output::Retained { is_more: due.len() >= ENTRY_JOBS }
            }
            Command::Collection { round } => {
                self.collect_garbage(round, index, log_time_us);
                Output::Noted
            }
            Command::Damaged => {
                self.losses.doubt(index, log_time_us);
                Output::Noted
            }
            Command::EmptyTrash { until_us } => {
                self.empty_trash(until_us);
                Output::Noted
            }
            Command::TasksStopped { job, stop_index, is_silent } => {
                self.end_stop(job, stop_index, is_silent, index);
                Output::Noted
            }
            Command::Check => {
                self.begin_check(index, log_time_us);
                Output::Noted
            }
            Command::Upgrade { format } => {
                let was_private = self.follows(Rule::KeepsPrivate);
                self.format = self.format.max(format);
                if !was_private && self.follows(Rule::KeepsPrivate) {
                    self.unshare_all(index);
                    self.review_privacy(index);
                }
                self.recheck_all_dependents(index, log_time_us);
                Output::Noted
            }
            Command::Clock { unix_us, leader, term } => {
                self.set_clock(unix_us, (leader, term), (index, log_time_us));
                Output::Noted
            }
            Command::Expire { jobs } => self.expire(&jobs, log_time_us),
            Command::LocksExpired { claims } => {
                for (name, token) in claims {
                    self.locks.remove(&name, |claim| claim.token == token);
                }
                Output::Noted
            }
        }
    }

    pub(crate) fn register(&mut self, registration: Registration, index: LogIndex) -> Output {
        let before = self.nodes.ready_groups();
        let known = self.nodes.nodes.get(&registration.node).map(|node| node.registration.clone());
        let storage = Some(registration.clone()).filter(|it| it.role == Role::Storage);
        let output = self.nodes.register(registration, index);
        if let (Output::Registered { .. }, Some(storage)) = (&output, storage) {
            self.rings.register(&storage, known.as_ref());
        }
        if self.nodes.ready_groups() > before {
            self.grant_more_of_all(index);
        }
        output
    }

    fn apply_client(
        &mut self,
        actor: Option<&Actor>,
        requester: RequestKey,
        change: ClientChange,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        // The job UUID makes a submission idempotent even after its request number has left the
        // window.
        match self.sessions.admit(&requester) {
            Admission::Known(reply) => return reply,
            Admission::TooOld(refusal) if !matches!(change, ClientChange::Submit { .. }) => {
                return refusal;
            }
            Admission::TooOld(_) | Admission::New => {}
        }
        let events = self.intended(&change, actor);
        let reply = match actor.map(|it| self.authorize(it, &change)) {
            Some(Err(refusal)) => refusal,
            _ => self.apply_change(actor.cloned(), requester, change, index, log_time_us),
        };
        self.add_outcome(events, &reply, actor, log_time_us);
        self.review_privacy(index);
        reply
    }

    /// Applies a change that is new and allowed, and remembers its reply.
    fn apply_change(
        &mut self,
        actor: Option<Actor>,
        requester: RequestKey,
        change: ClientChange,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        let reply = match change {
            ClientChange::Submit { job, record, stored_round } => {
                self.submit(job, &record, stored_round, None, &Entry { index, log_time_us, actor })
            }
            ClientChange::Cancel { job } => self.cancel(job, index, log_time_us),
            ClientChange::Change { job, change } => self.change(job, change, index, log_time_us),
            ClientChange::Transaction { compares, writes, stored_round } => {
                let names = writes.iter().filter_map(|write| self.name_in(&write.key));
                let names = names.map(<[u8]>::to_vec).collect();
                let output = self.transact(&compares, writes, stored_round, index, log_time_us);
                if matches!(output, Output::Transaction { is_applied: true, .. }) {
                    self.own_names(actor.as_ref(), names, index);
                }
                output
            }
            ClientChange::Merge { worker, incarnation, .. }
            | ClientChange::LiveSet { worker, incarnation, .. }
                if !self.nodes.is_worker(worker, incarnation) =>
            {
                let text = "the masters' own tasks are carried out by registered workers only";
                Output::refused(ErrorCode::NotAllowed, text)
            }
            ClientChange::Merge { job, merge, file, segment_count, stored_round, .. } => {
                if let Some(refusal) = self.refuse_expired_stamp(stored_round) {
                    return refusal;
                }
                let output = self.end_merge(job, merge, file, segment_count, index, log_time_us);
                self.begin_merges(&[job], index, log_time_us);
                output
            }
            ClientChange::LiveSet { round, pages, .. } => {
                self.store_live_set(round, pages, index, log_time_us)
            }
            ClientChange::ForgetNode { node, incarnation } => {
                let removal_blocker = self.rings.removal_blocker(node);
                let output = self.nodes.forget(node, incarnation, removal_blocker, index);
                if matches!(output, Output::NodeForgotten { .. }) {
                    self.rings.forget(node);
                    // A temporary worker needs its key for the reply. It goes a moment later.
                    if !self.profiles.is_temporary(node) {
                        self.profiles.forget(node);
                    }
                }
                self.grant_more_of_all(index);
                output
            }
            ClientChange::Ring { change: RingChange::Collection, .. }
                if self.follows(Rule::RefusesPausedSweep) && self.is_deletion_paused() =>
            {
                let text = "deletion is paused since a restore: `remuda cluster resume-deletion`";
                Output::refused(ErrorCode::NotAllowed, text)
            }
            ClientChange::Ring { change: RingChange::Collection, .. } => {
                self.empty_trash(u64::MAX);
                self.collections.ask();
                if self.follows(Rule::SweepEndsBackoff) {
                    self.collections.backoff_until_us = 0;
                }
                Output::RingChanged { version: self.rings.newest(), index }
            }
            ClientChange::Ring { change, is_forced } => {
                let awaited_before = self.rings.awaited_count();
                let changed = self.rings.change(&change, is_forced);
                // What the last check has found away may now be lost.
                if self.follows(Rule::ChecksAfterGivingUp)
                    && self.rings.awaited_count() < awaited_before
                {
                    self.losses.doubt(index, log_time_us);
                }
                match changed {
                    Ok(()) => Output::RingChanged { version: self.rings.newest(), index },
                    Err(refusal) => refusal,
                }
            }
            ClientChange::Message { record } => {
                match self.apply_message(Entry { index, log_time_us, actor }, &record) {
                    // Do not remember the reply: the same request may succeed later.
                    refusal @ Output::Refused { code, .. } if code.is_retryable() => {
                        return refusal;
                    }
                    reply => reply,
                }
            }
        };
        // The same request may succeed later.
        let is_passing = matches!(reply, Output::Refused { code, .. } if code.is_retryable());
        if !is_passing || !self.follows(Rule::ForgetsPassingRefusals) {
            self.sessions.remember(&requester, reply.clone(), index, log_time_us);
        }
        reply
    }

    /// Applies a keyspace transaction. Overwriting or deleting a name may turn its old target into
    /// garbage.
    fn transact(
        &mut self,
        compares: &[Compare],
        writes: Vec<Write>,
        stored_round: u64,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        if let Some(refusal) = self.refuse_expired_stamp(stored_round) {
            return refusal;
        }
        let is_name = |write: &Write| {
            write.key.starts_with(name::PREFIX) && self.keyspace.get(&write.key).is_some()
        };
        let lets_go = writes.iter().any(is_name);
        let displaced = self.displaced_names(&writes, log_time_us);
        let output = self.keyspace.transact(compares, writes, index);
        if lets_go && matches!(output, Output::Transaction { is_applied: true, .. }) {
            displaced.into_iter().for_each(|(name, removed)| self.trash.add(index, name, removed));
            self.collections.note_released();
        }
        output
    }

    /// Adds a job. `reused` are the tasks that are done from the start, if it may have such.
    pub(super) fn submit(
        &mut self,
        id: JobId,
        record: &[u8],
        stored_round: u64,
        reused: Option<(&ReuseSubmit, &[ReusedRange])>,
        entry: &Entry,
    ) -> Output {
        let index = entry.index;
        let log_time_us = entry.log_time_us;
        if let Some(job) = self.jobs.get(&id) {
            let actor = entry.actor.as_ref();
            // An admin's retry belongs to the owner of its job.
            let is_own = match job.retry_of {
                Some(_) => self.may_read_job(self.reader(actor), id),
                None => !self.is_of_another(actor.map(|actor| &*actor.name), id),
            };
            return if is_own && job.submitted == digest(record) {
                Output::Accepted { job: id, index: job.index }
            } else {
                Output::refused(
                    ErrorCode::JobDiffers,
                    format!(
                        "job {id} exists with another content: \
                         give the new job a UUID of its own, or submit exactly the same again"
                    ),
                )
            };
        }
        if self.is_forgotten(id) {
            return self.no_job(id);
        }
        if let Some(refusal) = self.refuse_expired_stamp(stored_round) {
            return refusal;
        }
        let mut submission = match Submission::check(record) {
            Ok(submission) => submission,
            Err(refusal) => return refusal,
        };
        let owner = entry.actor.as_ref().map(|actor| self.owner_of_submission(actor, &submission));
        let owner = match owner.transpose() {
            Ok(owner) => owner,
            Err(refusal) => return refusal,
        };
        let owner = owner.as_deref();
        if let Some(Err(refusal)) = owner.map(|owner| self.refuse_over_limit(owner)) {
            return refusal;
        }
        let person = owner.and_then(|owner| self.access.people.get(owner));
        submission.assign(owner, person.map_or("", |person| &person.system_user));
        if self.jobs.len() >= LISTED_JOBS {
            return Output::refused(
                ErrorCode::Busy,
                format!(
                    "{LISTED_JOBS} jobs are listed: wait until some are forgotten, or have \
                     finished ones forgotten with `remuda forget JOB`"
                ),
            );
        }
        if self.remembered_count() >= REMEMBERED_JOBS {
            return Output::refused(
                ErrorCode::Busy,
                format!(
                    "{REMEMBERED_JOBS} jobs were forgotten within the last days, and no more can \
                     be remembered"
                ),
            );
        }
        let options = submission.options();
        if let Err(refusal) = self.check_secrets(owner, &submission, &options) {
            return refusal;
        }
        if let Some(refusal) = self.refuse_unknown_jobs(&options).or(self.refuse_follower(&options))
        {
            return refusal;
        }
        let resolved = match submission.resolve(&self.keyspace) {
            Ok(resolved) => resolved,
            Err(refusal) => return refusal,
        };
        let mut job = Job::new(resolved, digest(record), index, log_time_us);
        if let Err(refusal) = job.begin_growth(&options, reused.map_or(&[], |(_, ranges)| ranges)) {
            return refusal;
        }
        let is_open = job.growth.closing == Closing::Open;
        self.open_jobs.add(id, &job);
        self.jobs.insert(id, Arc::new(job));
        self.jobs_by_index.insert(index, id);
        if let Some(admin) = entry.actor.as_ref().filter(|actor| Some(&*actor.name) != owner) {
            // `last` means the retry for the admin too.
            let submitted = Reuse { index, log_time_us, owner: admin.name.clone() };
            self.reuses.all.insert((id, String::new()), submitted);
        }
        self.add_dependencies(id, &options);
        self.review_expiry(id);
        self.limited.add(id, &options);
        if reused.is_some() || is_open || !options.after_each.is_empty() {
            self.grant_from_set(id, &options, reused, entry);
        }
        self.wait_for_stops(id, index);
        self.grant_more(id, index);
        Output::Accepted { job: id, index }
    }

    fn cancel(&mut self, id: JobId, index: LogIndex, log_time_us: u64) -> Output {
        if self.is_internal(id) {
            return self.no_job(id);
        }
        let Some(job) = self.jobs.get_mut(&id) else {
            return self.no_job(id);
        };
        if !job.state.is_final() {
            Arc::make_mut(job).end(JobState::Cancelled, log_time_us);
            self.leave_feed(id, index);
        }
        Output::Cancelled { job: id }
    }

    /// Records reported ranges. Returns the ranges that must be dispatched again, and the ranges that
    /// already had an outcome.
    fn record_ranges(
        &mut self,
        ranges: &[ReportedRange],
        index: LogIndex,
        log_time_us: u64,
    ) -> (Vec<AnsweredRange>, Vec<AnsweredRange>) {
        let mut again = Vec::new();
        let mut refused = Vec::new();
        let mut retries = BTreeSet::new();
        for range in ranges {
            let as_lost = self.lost_if_expired(range);
            let range = as_lost.as_ref().unwrap_or(range);
            let answer = |tasks| AnsweredRange { job: range.job, tasks, attempt: range.attempt };
            let open = self.jobs.get(&range.job).filter(|job| !job.state.is_final());
            let Some(is_held) = open.map(|job| job.is_held) else {
                self.keep_log(range, &range.tasks, false);
                refused.push(answer(range.tasks.clone()));
                continue;
            };
            let (recorded, lost_count, is_settled) = self.with_segments(range.job, |job| {
                let lost_before = job.lost_attempts;
                let recorded = job.record(range);
                (recorded, job.lost_attempts.saturating_sub(lost_before), job.settle(log_time_us))
            });
            if self.follows(Rule::AddsUpRetries) && range.state == TaskState::Done {
                let accepted = without(range.tasks.clone(), &recorded.refused);
                self.note_done(range.job, &accepted, log_time_us);
                self.drop_done_checkpoints(range.job, &accepted, log_time_us);
                if self.first_of(range.job) != range.job {
                    retries.insert(range.job);
                }
                if range.notices != Notices::Unknown {
                    let added = &mut Arc::make_mut(&mut self.jobs[&range.job]).added;
                    for tasks in accepted {
                        added.current_count += tasks.end - tasks.start;
                        if range.notices == Notices::Present {
                            added.noticed.insert(tasks);
                        }
                    }
                }
            }
            if self.history.has_begun() && !self.is_internal(range.job) {
                let failure = (range.state != TaskState::Done).then_some(range.cause);
                for (_, count) in &recorded.finished {
                    self.history.count_tasks(failure, *count, log_time_us);
                }
                self.history.totals.lost_attempts += lost_count;
            }
            for (group, count) in recorded.finished {
                self.grants.subtract(group, count, is_held);
            }
            recorded.again.iter().for_each(|tasks| self.keep_log(range, tasks, true));
            recorded.refused.iter().for_each(|tasks| self.keep_log(range, tasks, false));
            refused.extend(recorded.refused.into_iter().map(answer));
            self.drop_ended_grants(range.job, &range.tasks);
            self.pass_on(range.job, &range.tasks, index, log_time_us);
            if is_settled {
                self.leave_feed(range.job, index);
                if self.merges.is_task(range.job) {
                    self.merge_task_ended(range.job, log_time_us);
                } else if self.collections.is_task(range.job) {
                    self.mark_task_ended(range.job, log_time_us);
                }
                again.retain(|other: &AnsweredRange| other.job != range.job);
                continue;
            }
            again.extend(recorded.again.into_iter().map(answer));
            self.grant_more(range.job, index);
        }
        self.review_open_retries(retries, index, log_time_us);
        (again, refused)
    }

    /// Adds segments to the lists of their jobs and returns those jobs.
    fn add_segments(&mut self, segments: Vec<ReportedSegment>) -> Vec<JobId> {
        let mut changed = Vec::new();
        for segment in segments {
            if self.collections.is_stamp_expired(segment.stored_round) {
                // The segment may have been collected. It holds only the accounting of a worker
                // that was disconnected for a long time.
                continue;
            }
            let mut tasks_of_jobs: BTreeMap<JobId, Vec<Range<u64>>> = BTreeMap::new();
            for (id, tasks) in segment.ranges {
                tasks_of_jobs.entry(id).or_default().push(tasks);
            }
            for (id, tasks) in tasks_of_jobs {
                self.with_segments(id, |job| job.segments.add(segment.file, tasks));
                changed.push(id);
            }
        }
        changed
    }

    /// Panics if any part of the state is inconsistent.
    pub fn check_invariants(&self) {
        let mut finished = 0;
        let mut changed = 0;
        for (id, job) in &self.jobs {
            job.check_invariants();
            finished += usize::from(job.state.is_final());
            changed += usize::from(self.changed.contains_key(&(job.changed, *id)));
            assert!(!self.is_forgotten(*id), "a forgotten job is listed");
            let place = self.jobs_by_index.get(&job.index);
            let has_place = !self.is_internal(*id);
            assert_eq!(place == Some(id), has_place, "every job of a user has its place");
        }
        let building = self.jobs.keys().filter(|id| self.collections.is_task(**id)).count();
        let placed = self.jobs.len() - self.merges.task_count() - building;
        assert_eq!(placed, self.jobs_by_index.len(), "no place without a job");
        assert_eq!(self.open_jobs, self.count_open_jobs(), "the unfinished jobs of each owner");
        assert_eq!(self.access.privacy, self.privacy(), "the privacy follows the state");
        self.check_grants();
        self.check_dependencies();
        self.check_merges();
        self.check_collections();
        assert_eq!(self.changed.len(), changed, "no change of a job without the job");
        self.retention.check_invariants(finished);
        self.nodes.check_invariants();
        self.rings.check_invariants();
        let storage = self.nodes.storage().map(|node| node.registration.node);
        let standing = self.rings.standings().map(|standing| standing.place.node);
        assert!(storage.eq(standing), "every storage node of the roster has a standing");
        self.sessions.check_invariants();
    }
}

#[cfg(test)]
mod tests;
