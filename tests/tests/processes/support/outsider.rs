//! Learns all that a key can learn. It sends every message of the catalogue that the key may send, about
//! every job that it hears of, and tries as an address whatever could be one.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use cluster_tests::wait::until;
use node::keys::KeyPair;
use proto::access::may_send;
use proto::catalogue::MESSAGES;
use proto::ids::NodeId;
use proto::layout::{GenericMessage, Layout};
use proto::messages::file::{BlockContent, BlockGet};
use proto::messages::running::FilesPull;
use proto::messages::session::{Hello, Ping};
use proto::record::{Message, Records, encode};
use proto::status::{KeyRole, Role};
use proto::time::Duration;
use proto::wire::{Field, FieldKind, WireUuid};

use crate::support::cluster::{LONG, Port};
use crate::support::strangers::RawClient;

/// The texts that an outsider can guess.
const WORDS: [&str; 5] = ["", "last", "records", "name/", "name/records"];

/// The numbers that ask for more when they are large.
const AMOUNTS: [&str; 3] = ["limit", "task_count", "end_origin"];

/// The messages that are sent before their replies are awaited. A node refuses too many at once.
const WINDOW: usize = 16;

/// The silence after which no further reply is expected.
const QUIET: Duration = Duration::from_millis(300);

/// What a key has received.
#[derive(Default)]
pub(crate) struct Findings {
    /// The marks, each with the first message that had it.
    pub(crate) marks: BTreeMap<String, &'static str>,
    /// The addresses of the blocks that it could read.
    pub(crate) blocks: BTreeSet<u128>,
    jobs: BTreeSet<u128>,
    addresses: BTreeSet<u128>,
}

pub(crate) struct Outsider {
    role: KeyRole,
    connections: Vec<(Role, RawClient)>,
    request: u64,
    findings: Findings,
}

impl Outsider {
    pub(crate) fn connect(key: &KeyPair, role: KeyRole, nodes: &[NodeSummary]) -> Outsider {
        let context = zmq::Context::new();
        let own = NodeId(node::random::bits().expect("random bits"));
        let listening = nodes.iter().filter(|it| it.address.starts_with("tcp://"));
        let connect = |node: &NodeSummary| {
            (
                node.role,
                RawClient::connect(&context, &Port::with_key(&node.address, key.clone()), own),
            )
        };
        let findings = Findings { jobs: [0].into(), ..Findings::default() };
        Outsider { role, connections: listening.map(connect).collect(), request: 1, findings }
    }

    /// Goes on until nothing new appears. With `makes_changes`, it also sends the requests that change things.
    pub(crate) fn search(mut self, makes_changes: bool) -> Findings {
        let mut asked = BTreeSet::new();
        let mut tried = BTreeSet::new();
        loop {
            let jobs = &self.findings.jobs - &asked;
            let addresses = &self.findings.addresses - &tried;
            if jobs.is_empty() && addresses.is_empty() {
                return self.findings;
            }
            for layout in MESSAGES.iter().filter(|it| it.message_type != Hello::TYPE) {
                let is_change = layout.answer.is_some_and(|(rule, _)| rule.is_change());
                let is_change = is_change || layout.name == "task_requeue";
                if may_send(self.role, Role::Client, layout.message_type)
                    && (makes_changes || !is_change)
                {
                    let records = jobs.iter().flat_map(|job| variants(layout, *job));
                    self.send(layout.to, &Vec::from_iter(BTreeSet::from_iter(records)));
                }
            }
            let get = |address: &u128| {
                encode(
                    &BlockGet { block_uuid: WireUuid::new(*address), ..BlockGet::default() },
                    &[b""],
                )
            };
            self.send("storage", &Vec::from_iter(addresses.iter().map(get)));
            for (_, connection) in &self.connections {
                while let Some(frame) = connection.receive_within(QUIET) {
                    self.findings.read(&frame);
                }
            }
            asked.extend(jobs);
            tried.extend(addresses);
        }
    }

    /// Sends records to each node of a tier.
    fn send(&mut self, tier: &str, records: &[Vec<u8>]) {
        let receivers =
            self.connections.iter_mut().filter(|(role, _)| [role.name(), "any"].contains(&tier));
        for (_, connection) in receivers {
            // A worker drops these while too many are in progress, and expects their sender to repeat them.
            if records.first().is_some_and(|record| record[0] == FilesPull::TYPE) {
                for record in records {
                    self.request += 1;
                    until("the answer to a files_pull", LONG, || {
                        connection.send(record.clone(), self.request);
                        let mut frames = std::iter::from_fn(|| connection.receive_within(QUIET));
                        frames.find(|frame| {
                            self.findings.read(frame);
                            Records::of(frame).flatten().any(|it| it.request_id().0 == self.request)
                        })
                    });
                }
                continue;
            }
            for window in records.chunks(WINDOW) {
                let mut awaited = BTreeSet::new();
                for record in window.iter().cloned().chain([encode(&Ping::default(), &[])]) {
                    self.request += 1;
                    // A block comes from another thread than the pong, and may come much later.
                    if [Ping::TYPE, BlockGet::TYPE].contains(&record[0]) {
                        awaited.insert(self.request);
                    }
                    connection.send(record, self.request);
                }
                while !awaited.is_empty() {
                    let frame = connection.receive_within(LONG).expect("a node answers");
                    self.findings.read(&frame);
                    for record in Records::of(&frame).flatten() {
                        awaited.remove(&record.request_id().0);
                    }
                }
            }
        }
    }
}

impl Findings {
    fn read(&mut self, frame: &[u8]) {
        for record in Records::of(frame).map(|it| it.expect("a record")) {
            let bytes = record.to_vec();
            for mark in marks(&bytes) {
                self.marks.entry(mark).or_insert(record.layout().name);
            }
            if let Ok(content) = record.read::<BlockContent>() {
                self.blocks.insert(content.block_uuid.value());
            }
            let jobs = record.layout().fields.iter().filter(|it| it.name == "job_uuid");
            self.jobs.extend(jobs.filter_map(|it| uuid(bytes.get(it.offset..)?)));
            // A refusal repeats the address that was tried.
            if record.layout().name != "error_reply" || bytes.len() > 200 {
                self.addresses.extend(addresses(&bytes[size_of::<GenericMessage>()..]));
            }
        }
    }
}

/// Returns the words that follow `MARK-`.
pub(crate) fn marks(bytes: &[u8]) -> impl Iterator<Item = String> {
    memchr::memmem::find_iter(bytes, b"MARK-").map(|at| {
        let word = bytes[at + 5..].iter().take_while(|it| it.is_ascii_lowercase());
        word.map(|it| char::from(*it)).collect()
    })
}

fn uuid(bytes: &[u8]) -> Option<u128> {
    Some(bytemuck::pod_read_unaligned::<WireUuid>(bytes.get(..16)?).value())
}

/// Returns what could be an address at each offset: as it goes over the wire, as a varint, or as text.
fn addresses(bytes: &[u8]) -> impl Iterator<Item = u128> {
    (0..bytes.len()).flat_map(|at| {
        let rest = &bytes[at..];
        // Sixteen bytes of a digest have few zeros, and some byte outside ASCII.
        let is_random = |it: &[u8]| !it.is_ascii() && memchr::memchr_iter(0, it).count() < 3;
        let raw = rest.get(..16).filter(|it| is_random(it)).and_then(uuid);
        let length = rest.iter().take(19).position(|it| *it < 0x80).filter(|last| *last >= 15);
        let varint = length.map(|last| {
            rest[..=last].iter().rev().fold(0, |sum: u128, it| sum << 7 | u128::from(it & 0x7f))
        });
        let text = rest.get(..36).filter(|it| it[8] == b'-').and_then(|it| str::from_utf8(it).ok());
        let text = text.and_then(|it| u128::from_str_radix(&it.replace('-', ""), 16).ok());
        [raw, varint, text].into_iter().flatten()
    })
}

/// Returns the records of one type about a job, with several values for their flags and texts.
fn variants(layout: &Layout, job: u128) -> impl Iterator<Item = Vec<u8>> {
    (0..3).flat_map(move |flag| WORDS.map(|word| record(layout, job, flag, word)))
}

fn record(layout: &Layout, job: u128, flag: u8, word: &str) -> Vec<u8> {
    let mut fixed = filled(layout.length, layout.fields, job, flag);
    let header = GenericMessage {
        message_type: layout.message_type,
        header_length: layout.length as u64,
        ..GenericMessage::default()
    };
    fixed[..size_of::<GenericMessage>()].copy_from_slice(bytemuck::bytes_of(&header));
    let mut body = Vec::new();
    let mut word = word;
    for part in layout.parts {
        let content = match (part.item, part.element) {
            (Some(item), _) => filled(item.size, item.fields, job, 0),
            (None, "uuid") => bytemuck::bytes_of(&WireUuid::new(job)).to_vec(),
            (None, _) if part.element_size == 1 => std::mem::take(&mut word).into(),
            (None, _) => Vec::new(),
        };
        let count = (content.len() / part.element_size) as u64;
        fixed[part.length_offset..][..8].copy_from_slice(&count.to_le_bytes());
        body.extend(content);
    }
    fixed[layout.envelope_offset..][..8].copy_from_slice(&(body.len() as u64).to_le_bytes());
    [fixed, body].concat()
}

fn filled(size: usize, fields: &[Field], job: u128, flag: u8) -> Vec<u8> {
    let mut bytes = vec![0; size];
    for field in fields {
        let place = &mut bytes[field.offset..][..field.size];
        match field.kind {
            FieldKind::Uuid => place.copy_from_slice(bytemuck::bytes_of(&WireUuid::new(job))),
            FieldKind::U8 => place[0] = flag,
            // The masters answer without a read of the leader's log if this is not 0.
            _ if field.name == "seen_index" => place[0] = flag,
            _ if AMOUNTS.contains(&field.name) => {
                place[..2].copy_from_slice(&1_000_u16.to_le_bytes())
            }
            _ => {}
        }
    }
    bytes
}
