//! Lets a simulated process run sequential code on the production client logic.
//!
//! The code runs again from its start after each result. The steps that have ended return their
//! results at once, and the first new step begins and returns [`Stop::Waits`]. So the code must be
//! deterministic.

use client::logic::client::{Client, Done};
use client::logic::files::FilePlanner;
use client::logic::session::{CallId, Exchange};
use client::logic::transfer::{GetId, Output, PutId, PutTerms};
use node::logic::network::NetworkEffect;
use proto::ids::{BlockId, FileId};
use proto::messages::node::RingQuery;
use proto::record::{Record, encode};
use proto::time::{Duration, Instant};

/// The timeout of a request to the masters.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Waits,
    Failed,
}

enum Open {
    Ask(CallId),
    Read(GetId, Vec<u8>),
    Put(PutId, Vec<u8>),
}

/// The results of the steps so far, and the step in progress.
#[derive(Default)]
pub(super) struct Script {
    results: Vec<Option<Vec<u8>>>,
    open: Option<Open>,
}

/// The client that a script uses.
pub(super) struct Driver<'a> {
    pub(super) now: Instant,
    pub(super) logic: &'a mut Client,
    pub(super) effects: &'a mut Vec<NetworkEffect>,
}

/// One run of the code.
pub(super) struct Steps<'a> {
    script: &'a mut Script,
    driver: Driver<'a>,
    next: usize,
}

impl Script {
    pub(super) fn is_waiting(&self) -> bool {
        self.open.is_some()
    }

    /// Runs the code, unless a step is still in progress.
    pub(super) fn run<'a>(
        &'a mut self,
        driver: Driver<'a>,
        code: impl FnOnce(&mut Steps<'a>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        while let Some(replied) = driver.logic.session_mut().next_replied() {
            if matches!(self.open, Some(Open::Ask(call)) if call == replied.call) {
                self.end(replied.result.ok());
            }
        }
        if self.is_waiting() {
            Err(Stop::Waits)
        } else {
            code(&mut Steps { script: self, driver, next: 0 })
        }
    }

    /// Takes an output of the client, if it belongs to the step in progress.
    pub(super) fn take(&mut self, Driver { now, logic, effects }: Driver<'_>, done: &Done) {
        let (Done::Transfer(output), Some(open)) = (done, &mut self.open) else { return };
        match (output, open) {
            (Output::Piece { get, content, .. }, Open::Read(own, bytes)) if get == own => {
                bytes.clone_from(content)
            }
            (Output::Fetched { get, result }, Open::Read(own, bytes)) if get == own => {
                let bytes = result.is_ok().then(|| std::mem::take(bytes));
                self.end(bytes);
            }
            (Output::ReadSource { put, index }, Open::Put(own, bytes)) if put == own => {
                logic.transfer_mut().source_read(now, *put, *index, Ok(bytes), effects);
            }
            (Output::Stored { put, result }, Open::Put(own, _)) if put == own => {
                self.end(result.is_ok().then(Vec::new))
            }
            _ => {}
        }
    }

    fn end(&mut self, result: Option<Vec<u8>>) {
        self.open = None;
        self.results.push(result);
    }
}

impl Steps<'_> {
    /// Returns the records of the masters' reply.
    pub(super) fn ask(&mut self, record: Vec<u8>) -> Result<Vec<u8>, Stop> {
        self.step(|it| {
            let exchange = Exchange::new(record, None).ok()?;
            it.logic.session_mut().ask(it.now, exchange, TIMEOUT, it.effects).ok().map(Open::Ask)
        })
    }

    /// Returns the stamp that blocks get from now on.
    pub(super) fn sweep_round(&mut self) -> Result<u64, Stop> {
        let ring = self.ask(encode(&RingQuery::default(), &[]))?;
        let round = Record::first(&ring).expect("a reply").number("sweep_round");
        // As in the real client, later puts ask for this stamp. A storage node may not know the round yet.
        self.driver.logic.transfer_mut().learn_round(round);
        Ok(round)
    }

    pub(super) fn read(&mut self, block: BlockId) -> Result<Vec<u8>, Stop> {
        self.step(|it| {
            let get = it.logic.transfer_mut().get_any_block(it.now, block, None, None, it.effects);
            Some(Open::Read(get.ok()?, Vec::new()))
        })
    }

    /// Stores a file of one block.
    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<FileId, Stop> {
        let plan = FilePlanner::plan(bytes).expect("the file is short");
        self.step(|it| {
            let put =
                it.logic.transfer_mut().put(it.now, plan.blocks, PutTerms::default(), it.effects);
            Some(Open::Put(put.ok()?, bytes.to_vec()))
        })?;
        Ok(plan.file)
    }

    fn step(
        &mut self,
        begin: impl FnOnce(&mut Driver<'_>) -> Option<Open>,
    ) -> Result<Vec<u8>, Stop> {
        if self.next == self.script.results.len() {
            self.script.open = begin(&mut self.driver);
            if self.script.is_waiting() {
                return Err(Stop::Waits);
            }
            self.script.end(None);
        }
        self.next += 1;
        self.script.results[self.next - 1].clone().ok_or(Stop::Failed)
    }
}
