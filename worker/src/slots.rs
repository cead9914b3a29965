//! Runs one thread per slot to execute tasks, and collects their results.
//!
//! Each slot has at most one piece: a batch of tasks of one job. It stores the result of each task
//! for the event loop to take. It wakes the loop when the piece is done, and the loop polls while a
//! piece takes longer than expected. See [`crate::runtime`] for how a task is executed.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;

use node::clock::{Clock, time_of_day};
use parking_lot::{Condvar, Mutex, MutexGuard};
use proto::ids::TaskIndex;
use proto::time::{Duration, Instant};

use crate::logic::bisection::Bisection;
use crate::logic::capacity::DeviceVariables;
use crate::logic::job::JobSpec;
use crate::logic::{Event, PIECE, STALL, TaskEnd};
use crate::runtime::{Cancel, RemainingTasks, RuntimeContext, Runtimes, Task};

/// A batch of tasks that a slot executes in order.
#[derive(Debug)]
struct Piece {
    spec: Arc<JobSpec>,
    attempt: u64,
    devices: DeviceVariables,
    cancel: Cancel,
}

/// The state shared by a slot's thread and the event loop.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    /// True while the slot's task waits for other tasks.
    is_lent: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    piece: Option<Piece>,
    /// The unstarted tasks of the piece.
    rest: Range<u64>,
    ends: Vec<TaskEnd>,
    /// True if the piece was cancelled and its remaining tasks will not start.
    has_given_up: bool,
    is_closed: bool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // A panic under the lock cannot leave the state inconsistent.
        self.state.lock()
    }
}

#[derive(Debug)]
struct Slot {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    /// The cancellation token of the current piece.
    cancel: Option<Cancel>,
    /// The number of the piece's tasks whose result was not taken yet.
    left: u64,
    /// True if those run together, so that none is taken back.
    has_batch: bool,
    /// The time when the slot got the piece or a result was last taken.
    moved_at: Instant,
    /// The loan state that the event loop last saw.
    is_lent: bool,
}

/// The slots of a worker. Dropping them cancels the running tasks and waits for them.
pub struct Slots {
    clock: Clock,
    slots: Vec<Slot>,
    /// The time of the next poll; `None` while no piece has several tasks.
    look_at: Option<Instant>,
    start_slot: Box<dyn Fn(u32) -> io::Result<Slot> + Send>,
}

/// The loans of all slots.
struct Loans {
    left: AtomicU32,
    limit: u32,
}

/// Returns the maximum number of tasks that may wait for other tasks on one worker. Each keeps an
/// interpreter in memory.
fn loan_limit(slot_count: u32) -> u32 {
    slot_count.saturating_mul(8).max(64)
}

impl Slots {
    /// Starts `count` threads, which call `wake` when a piece is done.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(
        count: u32,
        context: &RuntimeContext,
        wake: impl Fn() + Clone + Send + 'static,
    ) -> io::Result<Slots> {
        let clock = context.clock;
        let context = context.clone();
        let loans =
            Arc::new(Loans { left: AtomicU32::new(loan_limit(count)), limit: loan_limit(count) });
        (0..count).for_each(|_| context.interpreters.add_slot());
        let start_slot = move |number| {
            let shared = Arc::new(Shared::default());
            let thread = std::thread::Builder::new().name(format!("slot {number}"));
            let wake = WakeAtEnd(wake.clone());
            let line = SlotChannel {
                shared: shared.clone(),
                wake,
                loans: loans.clone(),
                is_lent: false,
                bisection: Bisection::default(),
            };
            let run = Executor { number, clock, runtimes: Runtimes::new(context.clone()), line };
            let thread = Some(thread.spawn(move || run.run())?);
            let moved_at = clock.now();
            Ok(Slot {
                shared,
                thread,
                cancel: None,
                left: 0,
                has_batch: false,
                moved_at,
                is_lent: false,
            })
        };
        let mut slots =
            Slots { clock, slots: Vec::new(), look_at: None, start_slot: Box::new(start_slot) };
        slots.grow(count)?;
        Ok(slots)
    }

    /// Starts threads until there are `count`. Loans need more threads than the worker has slots.
    pub fn grow(&mut self, count: u32) -> io::Result<()> {
        for number in self.slots.len() as u32..count {
            self.slots.push((self.start_slot)(number)?);
        }
        Ok(())
    }

    /// Returns the next loan that began or ended since the last call. Call this after
    /// [`Slots::take`].
    pub fn take_loan(&mut self) -> Option<Event<'static>> {
        let mut slots = self.slots.iter_mut().zip(0..);
        slots.find_map(|(slot, number)| {
            let is_lent = slot.shared.is_lent.load(Ordering::SeqCst);
            let was_lent = std::mem::replace(&mut slot.is_lent, is_lent);
            (is_lent != was_lent).then_some(Event::Lent { slot: number, is_lent })
        })
    }

    /// Hands tasks to a slot.
    ///
    /// # Panics
    /// Panics if the slot already has tasks or does not exist.
    pub fn execute(
        &mut self,
        number: u32,
        spec: Arc<JobSpec>,
        tasks: Range<u64>,
        attempt: u64,
        devices: DeviceVariables,
    ) {
        let slot = &mut self.slots[number as usize];
        assert_eq!(slot.left, 0, "slot {number} has tasks");
        let Some(thread) = &slot.thread else { return };
        let cancel = Cancel::new(thread.thread().clone());
        // A runtime may still have the description of an earlier dispatch.
        cancel.set_time_limit(spec.description.time_limit.unwrap_or_default());
        slot.cancel = Some(cancel.clone());
        slot.left = tasks.end - tasks.start;
        slot.has_batch = spec.runs_in_batches();
        slot.moved_at = self.clock.now();
        if slot.left > 1 {
            self.look_at.get_or_insert(slot.moved_at + PIECE);
        }
        let mut state = slot.shared.state();
        state.piece = Some(Piece { spec, attempt, devices, cancel });
        state.rest = tasks;
        drop(state);
        slot.shared.changed.notify_one();
    }

    /// Returns the token of a slot's piece. A cancellation ends its current task, and skips the rest.
    #[must_use]
    pub fn token(&self, number: u32) -> Option<&Cancel> {
        self.slots.get(number as usize)?.cancel.as_ref()
    }

    /// Cancels every task because the worker is stopping.
    pub fn stop(&self) {
        self.slots.iter().filter_map(|slot| slot.cancel.as_ref()).for_each(Cancel::stop);
    }

    /// Takes the results of the tasks that have ended since the last call.
    ///
    /// # Panics
    /// Propagates the panic of a slot's thread, whose task would otherwise never end.
    pub fn take(&mut self) -> Option<Event<'static>> {
        let mut ends = Vec::new();
        let mut given_up = Vec::new();
        let now = self.clock.now();
        let mut is_long_piece_out = false;
        for (slot, number) in self.slots.iter_mut().zip(0..) {
            if slot.left == 0 {
                continue;
            }
            let mut state = slot.shared.state();
            if !state.ends.is_empty() {
                slot.moved_at = now;
            }
            slot.left -= state.ends.len() as u64;
            ends.append(&mut state.ends);
            if std::mem::take(&mut state.has_given_up) {
                slot.left = 0;
                given_up.push(number);
            }
            is_long_piece_out |= slot.left > 1 && !slot.has_batch;
            drop(state);
            if slot.thread.as_ref().is_some_and(JoinHandle::is_finished)
                && let Some(Err(panic)) = slot.thread.take().map(JoinHandle::join)
            {
                std::panic::resume_unwind(panic);
            }
        }
        self.look_at = is_long_piece_out.then(|| now + PIECE);
        let is_any = !ends.is_empty() || !given_up.is_empty();
        is_any.then_some(Event::Ended { ends, given_up })
    }

    /// Takes back the unstarted tasks of a slot whose current task runs much longer than its
    /// predecessors.
    pub fn take_back(&mut self) -> Option<Event<'static>> {
        let now = self.clock.now();
        let stalled =
            |slot: &Slot| slot.left > 1 && !slot.has_batch && now.since(slot.moved_at) >= STALL;
        for (slot, number) in self.slots.iter_mut().zip(0..) {
            if !stalled(slot) {
                continue;
            }
            let mut state = slot.shared.state();
            let count = state.rest.end - state.rest.start;
            // Skip a slot whose thread has not started the piece yet. Also skip one whose runtime
            // has claimed earlier tasks, which it must give back first.
            if count > 0 && count + state.ends.len() as u64 + 1 == slot.left {
                slot.left -= count;
                let tasks = std::mem::take(&mut state.rest);
                return Some(Event::TakenBack { slot: number, tasks });
            }
        }
        None
    }

    /// Returns the time to poll without being woken. A task in the middle of a piece may take long,
    /// and earlier results must not wait for it.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.look_at
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        for slot in &self.slots {
            slot.shared.state().is_closed = true;
            slot.shared.changed.notify_one();
            slot.cancel.iter().for_each(Cancel::kill);
        }
        for slot in &mut self.slots {
            let joined = slot.thread.take().map(JoinHandle::join);
            if let Some(Err(panic)) = joined
                && !std::thread::panicking()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

/// A waker for the event loop that also fires when its thread ends.
struct WakeAtEnd<W: Fn()>(W);

impl<W: Fn()> Drop for WakeAtEnd<W> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// The state of one slot's thread.
struct Executor<W: Fn()> {
    number: u32,
    clock: Clock,
    runtimes: Runtimes,
    line: SlotChannel<W>,
}

/// A slot's channel to the event loop.
struct SlotChannel<W: Fn()> {
    shared: Arc<Shared>,
    wake: WakeAtEnd<W>,
    loans: Arc<Loans>,
    bisection: Bisection,
    is_lent: bool,
}

impl<W: Fn()> SlotChannel<W> {
    fn set_lent(&mut self, is_lent: bool) {
        self.is_lent = is_lent;
        self.shared.is_lent.store(is_lent, Ordering::SeqCst);
        (self.wake.0)();
    }
}

impl<W: Fn()> RemainingTasks for SlotChannel<W> {
    fn claim(&mut self) -> u64 {
        let rest = std::mem::take(&mut self.shared.state().rest);
        rest.end - rest.start
    }

    fn give_back(&mut self, tasks: Range<u64>) {
        if !tasks.is_empty() {
            let mut state = self.shared.state();
            state.rest =
                tasks.start..if state.rest.is_empty() { tasks.end } else { state.rest.end };
        }
    }

    fn tell(&mut self, ends: &mut Vec<TaskEnd>) {
        self.shared.state().ends.append(ends);
    }

    fn bisection(&mut self) -> &mut Bisection {
        &mut self.bisection
    }

    fn lend(&mut self) -> Result<(), String> {
        let Loans { left, limit } = &*self.loans;
        let take = || left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |it| it.checked_sub(1));
        if !self.is_lent && take().is_err() {
            return Err(format!(
                "{limit} calls on this worker wait for other calls already, which is the limit: nest \
                 calls less deeply"
            ));
        }
        self.set_lent(true);
        Ok(())
    }

    fn reclaim(&mut self) {
        if self.is_lent {
            self.loans.left.fetch_add(1, Ordering::SeqCst);
            self.set_lent(false);
        }
    }
}

impl<W: Fn()> Executor<W> {
    fn run(mut self) {
        while let Some(piece) = self.next_piece() {
            // The time of day may jump, so read it once per piece and use the monotonic clock from
            // there.
            let epoch = time_of_day() - Duration(self.clock.now().0);
            self.line.bisection = Bisection::default();
            let mut next = self.next_task(&piece, None);
            while let Some(index) = next {
                let spec = piece.spec.as_ref();
                let attempt = piece.attempt;
                let task = Task {
                    spec,
                    index: TaskIndex(index),
                    attempt,
                    memory_bytes: spec.description.memory_bytes,
                    may_overlap: spec.may_overlap,
                    devices: &piece.devices,
                    slot: self.number,
                    started: Instant(0),
                };
                let end = self.runtimes.execute_next(task, epoch, &piece.cancel, &mut self.line);
                next = self.next_task(&piece, Some(end));
            }
            (self.line.wake.0)();
        }
    }

    /// Stores a result and returns the next task, or `None` if the piece is done or cancelled.
    ///
    /// Both happen under one lock, because the loop may hand over a new piece as soon as it sees
    /// the last result.
    fn next_task(&self, piece: &Piece, end: Option<TaskEnd>) -> Option<u64> {
        let mut state = self.line.shared.state();
        state.ends.extend(end);
        if !state.rest.is_empty() && piece.cancel.is_cancelled() {
            state.has_given_up = true;
            state.rest = 0..0;
        }
        state.rest.next()
    }

    /// Waits for the next piece. Returns `None` when the slots are dropped.
    fn next_piece(&self) -> Option<Piece> {
        let mut state = self.line.shared.state();
        loop {
            if state.is_closed {
                return None;
            }
            if let Some(piece) = state.piece.take() {
                return Some(piece);
            }
            self.line.shared.changed.wait(&mut state);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use proto::description::{JobDescription, Noop, Runtime};
    use proto::ids::{Incarnation, JobId};
    use proto::status::{Cause, TaskState};

    use super::*;
    use crate::config::{InputsWay, WorkerConfig};
    use crate::inputs::Inputs;
    use crate::spawn::{HelperProgram, Spawner};

    fn spec(runtime: Runtime) -> Arc<JobSpec> {
        Arc::new(JobSpec {
            may_hand_back: false,
            may_overlap: false,
            separates_people: false,
            owner: Default::default(),
            options: Default::default(),
            job: JobId(1),
            task_count: 1_000_000,
            program: Vec::new(),
            input_files: Vec::new(),
            description: JobDescription::new(runtime),
        })
    }

    struct Fixture {
        slots: Slots,
        woken: mpsc::Receiver<()>,
        _data: tempfile::TempDir,
    }

    impl Fixture {
        fn new(count: u32) -> Fixture {
            let (wake, woken) = mpsc::channel();
            let wake = move || {
                // The receiver may be gone while the slots are dropped.
                let _ = wake.send(());
            };
            let data = tempfile::tempdir().unwrap();
            // These tests need no helper, so it is never started.
            let spawner = Spawner::open(data.path(), HelperProgram::this_one(None)).unwrap();
            // These tests use no storage, so no address is contacted.
            let client = Arc::new(client::Client::connect(Vec::new()).unwrap());
            let clock = Clock::start();
            let settings = WorkerConfig { inputs: InputsWay::Materialise, ..Default::default() };
            let incarnation = Incarnation(1);
            let reader = client.clone();
            let inputs = Inputs::open(data.path(), incarnation, &settings, clock, reader);
            let context = RuntimeContext::new(clock, spawner, client, inputs.unwrap(), &[]);
            let slots = Slots::start(count, &context, wake).unwrap();
            Fixture { slots, woken, _data: data }
        }

        /// Waits until `end_count` tasks have ended and `given_up_count` slots have given up.
        fn wait(&mut self, end_count: usize, given_up_count: usize) -> (Vec<TaskEnd>, Vec<u32>) {
            let mut ends = Vec::new();
            let mut given_up = Vec::new();
            while ends.len() < end_count || given_up.len() < given_up_count {
                self.woken.recv().unwrap();
                if let Some(Event::Ended { ends: more, given_up: slots }) = self.slots.take() {
                    ends.extend(more);
                    given_up.extend(slots);
                }
            }
            (ends, given_up)
        }
    }

    #[test]
    fn every_task_runs_once_in_order_with_its_own_outcome_and_times() {
        let noop = Noop { seed: 3, failed_per_million: 300_000, ..Noop::default() };
        let mut fixture = Fixture::new(2);
        let before = time_of_day();
        for round in 0..20 {
            for slot in 0..2 {
                let first = 1_000 * u64::from(round * 2 + slot);
                fixture.slots.execute(
                    slot,
                    spec(Runtime::Noop(noop)),
                    first..first + 1_000,
                    1,
                    Vec::new(),
                );
            }
            let (ends, given_up) = fixture.wait(2_000, 0);
            assert!(given_up.is_empty());
            for slot in 0..2 {
                let of_slot: Vec<&TaskEnd> = ends.iter().filter(|end| end.slot == slot).collect();
                let first = 1_000 * u64::from(round * 2 + slot);
                assert!(of_slot.iter().map(|end| end.task.0).eq(first..first + 1_000));
                for end in of_slot {
                    assert_eq!(end.exit_code, noop.outcome(end.task).exit_code);
                    assert_eq!(end.state == TaskState::Done, end.exit_code == 0);
                    // Assumes that the machine's clock does not jump during the test.
                    assert!(end.start_unix_us + 2 >= before.as_micros());
                }
            }
        }
    }

    #[test]
    fn a_task_runs_for_its_specified_duration() {
        let span = Duration::from_millis(3);
        let noop = Noop { shortest: span, longest: span, ..Noop::default() };
        let mut fixture = Fixture::new(1);
        fixture.slots.execute(0, spec(Runtime::Noop(noop)), 0..2, 1, Vec::new());
        let (ends, _) = fixture.wait(2, 0);
        assert!(ends.iter().all(|end| end.wall >= span));
        assert!(ends[1].start_unix_us >= ends[0].start_unix_us + span.as_micros());
    }

    #[test]
    fn tasks_after_a_long_one_are_taken_back_once() {
        let span = Duration::from_secs(3_600);
        let noop = Noop { shortest: span, longest: span, ..Noop::default() };
        let mut fixture = Fixture::new(1);
        fixture.slots.execute(0, spec(Runtime::Noop(noop)), 5..9, 1, Vec::new());
        let taken_back = loop {
            if let Some(event) = fixture.slots.take_back() {
                break event;
            }
            std::thread::yield_now();
        };
        let Event::TakenBack { slot: 0, tasks } = taken_back else { panic!("{taken_back:?}") };
        assert_eq!(tasks, 6..9);
        assert!(fixture.slots.take_back().is_none());
        fixture.slots.token(0).unwrap().cancel();
        let (ends, given_up) = fixture.wait(1, 0);
        assert!(ends[0].task.0 == 5 && ends.len() == 1 && given_up.is_empty());
    }

    #[test]
    fn pieces_never_mix_regardless_of_when_the_loop_polls_or_takes_back() {
        let mut fixture = Fixture::new(1);
        for seed in 0..5_000 {
            // Outcomes depend on the seed, which shows which piece a task came from.
            let noop = Noop { seed, failed_per_million: 500_000, ..Noop::default() };
            let mut wanted = 10 * seed..10 * seed + 1 + seed % 7;
            fixture.slots.execute(0, spec(Runtime::Noop(noop)), wanted.clone(), 1, Vec::new());
            while !wanted.is_empty() {
                if let Some(Event::Ended { ends, .. }) = fixture.slots.take() {
                    for end in ends {
                        assert_eq!(Some(end.task.0), wanted.next());
                        assert_eq!(end.exit_code, noop.outcome(end.task).exit_code, "{end:?}");
                    }
                }
                fixture.slots.slots[0].moved_at = Instant(0);
                if let Some(Event::TakenBack { tasks, .. }) = fixture.slots.take_back() {
                    assert!(tasks.start > wanted.start && tasks.end == wanted.end, "{tasks:?}");
                    wanted.end = tasks.start;
                }
            }
        }
    }

    #[test]
    fn a_cancelled_slot_stops_its_task_and_gives_up_the_rest() {
        let span = Duration::from_secs(3_600);
        let noop = Noop { shortest: span, longest: span, ..Noop::default() };
        let mut fixture = Fixture::new(2);
        fixture.slots.execute(0, spec(Runtime::Noop(noop)), 5..9, 1, Vec::new());
        fixture.slots.execute(1, spec(Runtime::Noop(Noop::default())), 0..1, 1, Vec::new());
        assert_eq!(fixture.wait(1, 0).0[0].slot, 1);
        assert!(fixture.slots.next_deadline().is_some(), "a piece of several tasks is out");
        fixture.slots.token(0).unwrap().cancel();
        let (ends, given_up) = fixture.wait(0, 1);
        // The slot may have been cancelled before it started the first task.
        assert!(ends.len() <= 1 && given_up == [0]);
        assert!(
            ends.iter().all(|end| (end.state, end.cause) == (TaskState::Lost, Cause::Cancelled))
        );
        assert_eq!(fixture.slots.next_deadline(), None);
        // The next piece is not cancelled, and dropping the slots does not wait for an hour.
        fixture.slots.execute(0, spec(Runtime::Noop(Noop::default())), 0..1, 2, Vec::new());
        assert_eq!(fixture.wait(1, 0).0[0].state, TaskState::Done);
        fixture.slots.execute(0, spec(Runtime::Noop(noop)), 9..10, 3, Vec::new());
    }
}
