//! Tests the keys of a closed cluster over real sockets.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use node::clock::Clock;
use node::keys::{Credentials, KeyPair};
use node::logic::access::AccessList;
use node::logic::network::{Identity, Link, NetworkEffect, NetworkEvent, NetworkLimits, Peer};
use node::logic::refusal::Refusal;
use node::logic::sessions::{Sessions, Source};
use node::network::Network;
use proto::access::{Permit, VIEWED, key_of, with_key, without_key};
use proto::catalogue::MESSAGES;
use proto::ids::{ClusterId, Incarnation, LogIndex, NodeId};
use proto::layout::Layout;
use proto::messages::job::JobQuery;
use proto::messages::session::Ping;
use proto::record::{Message, encode, encode_given};
use proto::status::{ErrorCode, KeyRole, Role};
use proto::time::Duration;

const LINK: Link = Link(1);

fn identity(node: u128, role: Role) -> Identity {
    let (cluster, incarnation) = (ClusterId(1), Incarnation(1));
    let (version, address) = (String::new(), String::new());
    Identity { node: NodeId(node), role, cluster, incarnation, version, address }
}

/// A master, and all that it has received.
struct Server {
    network: Network,
    clock: Clock,
    permits: Vec<Permit>,
    index: LogIndex,
    delivered: Vec<(Peer, u8)>,
    gone: usize,
}

/// A peer of the master, and all that it has received.
struct Caller {
    network: Network,
    key: KeyPair,
    is_connected: bool,
    denial: Option<String>,
    refused: Vec<u8>,
    replies: usize,
}

impl Server {
    fn start() -> Server {
        let (key, clock) = (KeyPair::generate().expect("a key"), Clock::start());
        let permits = vec![Permit::new(key.public(), KeyRole::Master)];
        let own = (Credentials { key, masters: Vec::new(), file: None }, AccessList::default());
        let network =
            Network::bind_closed(identity(1, Role::Master), "tcp://127.0.0.1:*", own, clock);
        let (network, index) = (network.expect("a port"), LogIndex(0));
        let mut server = Server { network, clock, permits, index, delivered: Vec::new(), gone: 0 };
        server.publish();
        server
    }

    fn publish(&mut self) {
        self.index = self.index.next();
        self.network.set_access(self.index, &self.permits);
    }

    fn admit(&mut self, role: KeyRole, node: u128) -> KeyPair {
        let key = KeyPair::generate().expect("a key");
        self.permits.push(Permit { node: NodeId(node), ..Permit::new(key.public(), role) });
        self.publish();
        key
    }

    fn caller_at(&self, address: &str, key: KeyPair, own: Identity) -> Caller {
        let masters = vec![address.to_owned()];
        let credentials = Credentials { key: key.clone(), masters, file: None };
        let network = Network::client(own, self.clock).expect("a network");
        let mut network = network.with_credentials(Some(credentials));
        network.perform(NetworkEffect::Open { link: LINK, address: address.to_owned() });
        Caller { network, key, is_connected: false, denial: None, refused: Vec::new(), replies: 0 }
    }

    /// Connects, and waits until the master has accepted or refused that.
    fn connect(&mut self, key: KeyPair, own: Identity) -> Caller {
        let mut caller = self.caller_at(self.network.address(), key, own);
        self.run(&mut caller, |_, it| it.is_connected || it.denial.is_some());
        caller
    }

    fn turn(&mut self) {
        self.network.poll(Some(self.clock.now() + Duration(200)), &mut |event| match event {
            NetworkEvent::Record { sender, record } => {
                self.delivered.push((sender.peer, record.message_type()));
            }
            NetworkEvent::Gone { .. } => self.gone += 1,
            _ => {}
        });
    }

    #[track_caller]
    fn run(&mut self, caller: &mut Caller, is_done: impl Fn(&Server, &Caller) -> bool) {
        let until = self.clock.now() + Duration::from_secs(30);
        while !is_done(self, caller) {
            assert!(self.clock.now() < until, "timeout: {:?}", caller.denial);
            self.turn();
            caller.network.poll(Some(self.clock.now()), &mut |event| match event {
                NetworkEvent::Connected { .. } => caller.is_connected = true,
                NetworkEvent::Refused { text, .. } => caller.denial = Some(text),
                NetworkEvent::Record { record, .. } => match Refusal::from_record(&record) {
                    Ok(Refusal { code: ErrorCode::NotAllowed, refused_type, .. }) => {
                        caller.refused.push(refused_type);
                    }
                    _ => caller.replies += 1,
                },
                _ => {}
            });
        }
    }

    fn refusal_count(&self) -> u64 {
        self.network.counters().not_allowed
    }
}

impl Caller {
    fn send(&mut self, record: Vec<u8>) {
        self.network.perform(NetworkEffect::Send { to: Peer::Link(LINK), record });
    }
}

/// Returns a record of this type with zeros in all fields.
fn blank(layout: &Layout) -> Vec<u8> {
    let mut head = encode(&Ping::default(), &[]);
    head.truncate(Ping::ENVELOPE_OFFSET);
    head.resize(layout.length, 0);
    let mut header: proto::layout::GenericMessage =
        bytemuck::pod_read_unaligned(&head[..Ping::ENVELOPE_OFFSET]);
    header.message_type = layout.message_type;
    header.header_length = layout.length.try_into().expect("a short header");
    head[..Ping::ENVELOPE_OFFSET].copy_from_slice(bytemuck::bytes_of(&header));
    head
}

#[test]
fn every_message_is_accepted_from_exactly_the_roles_of_the_catalogue() {
    let mut server = Server::start();
    // The sessions answer these themselves, or never answer them.
    let own = ["hello", "ping", "error_reply", "access_pull"];
    let messages: Vec<&Layout> = MESSAGES.iter().filter(|it| !own.contains(&it.name)).collect();
    let cases = [
        (KeyRole::Invitation, Role::Client, "guest joiner"),
        (KeyRole::Person, Role::Client, "any joiner person client reader"),
        (KeyRole::Deputy, Role::Client, "any client reader"),
        (KeyRole::Viewer, Role::Client, ""),
        (KeyRole::Admin, Role::Client, "any joiner person client reader admin checker leaver"),
        (KeyRole::Master, Role::Client, "any person client reader admin checker leaver"),
        (KeyRole::Master, Role::Master, "any person client reader admin checker leaver master"),
        (KeyRole::Balancer, Role::Balancer, "any balancer"),
        (KeyRole::Balancer, Role::Client, "any"),
        (KeyRole::Worker, Role::Worker, "any reader upkeep checker leaver runner worker holder"),
        (KeyRole::Worker, Role::Client, "any reader upkeep checker leaver runner holder"),
        (KeyRole::PersonalWorker, Role::Worker, "any reader leaver runner worker holder"),
        (KeyRole::Storage, Role::Storage, "any storage holder"),
    ];
    for (node, (role, tier, words)) in (10..).zip(cases) {
        let key = server.admit(role, node);
        let mut caller = server.connect(key, identity(node, tier));
        server.delivered.clear();
        messages.iter().for_each(|layout| caller.send(blank(layout)));
        server.run(&mut caller, |server, it| {
            server.delivered.len() + it.refused.len() == messages.len()
        });
        for layout in &messages {
            let is_delivered = server.delivered.iter().any(|(_, it)| *it == layout.message_type);
            let is_allowed = words.split(' ').any(|word| word == layout.from);
            let is_viewed = role == KeyRole::Viewer && VIEWED.contains(&layout.message_type);
            assert!(
                !is_viewed || layout.answer.is_none_or(|(rule, _)| !rule.is_change()),
                "{}",
                layout.name
            );
            assert_eq!(
                is_delivered,
                is_allowed || is_viewed,
                "{} from {role} as {tier}",
                layout.name
            );
        }
    }
    let from = |name| MESSAGES.iter().find(|it| it.name == name).expect("a message").from;
    let words =
        ["job_submit", "worker_status", "ring_change", "sweep_mark", "backup_query"].map(from);
    assert_eq!(words, ["client", "worker", "admin", "upkeep", "admin"]);
}

#[test]
fn a_key_speaks_only_for_its_own_node_and_tier() {
    let mut server = Server::start();
    let (worker, person) = (server.admit(KeyRole::Worker, 7), server.admit(KeyRole::Person, 0));
    let mut honest = server.connect(worker.clone(), identity(7, Role::Worker));
    let false_address = with_key("tcp://127.0.0.1:1", person.public());
    for (key, claim) in [
        (&worker, identity(8, Role::Worker)),
        (&worker, identity(7, Role::Master)),
        (&worker, Identity { address: false_address, ..identity(7, Role::Worker) }),
        (&person, identity(7, Role::Worker)),
        (&person, identity(0, Role::Gateway)),
    ] {
        assert!(server.connect(key.clone(), claim.clone()).denial.is_some(), "{claim:?}");
    }
    // A client chooses its UUID, but cannot end the session of a node with that.
    let late = Identity { incarnation: Incarnation(99), ..identity(7, Role::Client) };
    assert!(server.connect(person, late).is_connected);
    honest.send(encode(&JobQuery::default(), &[b""]));
    server.run(&mut honest, |server, _| !server.delivered.is_empty());
    assert_eq!(server.gone, 0);
}

#[test]
fn strangers_are_refused_with_a_reason_and_hear_nothing_else() {
    let mut server = Server::start();
    let stranger = server.connect(KeyPair::generate().expect("a key"), identity(5, Role::Client));
    assert!(stranger.denial.is_some_and(|text| text.contains("does not know this key")));
    assert_eq!(server.refusal_count(), 1);

    let key = server.admit(KeyRole::Person, 0);
    let mut plain = server.caller_at("", key, identity(5, Role::Client));
    plain.network = Network::client(identity(5, Role::Client), server.clock).expect("a network");
    let address = without_key(server.network.address()).to_owned();
    plain.network.perform(NetworkEffect::Open { link: LINK, address: address.clone() });
    server.run(&mut plain, |server, it| it.denial.is_some() && server.refusal_count() > 1);
    assert!(!plain.is_connected);
    assert!(plain.denial.is_some_and(|text| text.contains("the cluster is closed")));
    drop(plain.network);

    // This member expects the master of another cluster at the address.
    let (before, other) = (server.refusal_count(), Server::start());
    let address = with_key(&address, key_of(other.network.address()).expect("a key"));
    let mut lost = server.caller_at(&address, plain.key, identity(6, Role::Client));
    server.run(&mut lost, |server, _| server.refusal_count() > before);
    assert!(!lost.is_connected && server.delivered.is_empty());
}

#[test]
fn a_revoked_key_loses_its_session_at_once_and_every_node_hears_of_it() {
    let mut server = Server::start();
    let (key, witness) = (server.admit(KeyRole::Storage, 7), server.admit(KeyRole::Balancer, 8));
    let mut thief = server.connect(key.clone(), identity(7, Role::Storage));
    let mut witness = server.connect(witness, identity(8, Role::Balancer));
    let role = |it: &Caller| it.network.access().expect("a list").permit(key.public()).role;
    server.run(&mut witness, |_, it| role(it) == KeyRole::Storage);
    server.permits[1].role = KeyRole::Revoked;
    server.publish();
    thief.send(encode(&proto::messages::node::RingQuery::default(), &[]));
    server.run(&mut thief, |_, it| !it.refused.is_empty());
    assert_eq!((server.gone, server.delivered.len()), (1, 0));
    server.run(&mut witness, |_, it| role(it) == KeyRole::Revoked);
    assert!(server.connect(key, identity(7, Role::Storage)).denial.is_some());
}

#[test]
fn a_member_that_takes_the_routing_id_of_a_node_gets_none_of_its_replies() {
    let mut server = Server::start();
    let (key, thief) = (server.admit(KeyRole::Worker, 7), server.admit(KeyRole::Person, 0));
    let mut worker = server.connect(key, identity(7, Role::Worker));
    worker.send(encode(&JobQuery::default(), &[b""]));
    server.run(&mut worker, |server, _| server.delivered.len() == 1);
    let socket = zmq::Context::new().socket(zmq::DEALER).unwrap();
    thief.secure(&socket, key_of(server.network.address())).unwrap();
    socket.set_identity(node::logic::network::RoutingId::of(NodeId(7)).as_bytes()).unwrap();
    socket.set_linger(0).unwrap();
    socket.connect(without_key(server.network.address())).unwrap();
    let request = proto::messages::file::FileRequest::default();
    socket.send(encode_given(&request, &[]), 0).unwrap();
    server.run(&mut worker, |server, _| server.delivered.len() == 2);
    let record = encode(&proto::messages::session::Done::default(), &[]);
    server.network.perform(NetworkEffect::Send { to: server.delivered[0].0, record });
    server.run(&mut worker, |_, it| it.replies == 1);
    assert!(socket.recv_bytes(zmq::DONTWAIT).is_err());
}

#[test]
fn a_recorded_connection_shows_nothing_and_cannot_be_replayed() {
    let mut server = Server::start();
    let target = without_key(server.network.address())["tcp://".len()..].to_owned();
    let tap = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.network.address().replace(&target, &tap.local_addr().unwrap().to_string());
    let mut upstream = TcpStream::connect(&target).unwrap();
    let recorder = std::thread::spawn(move || {
        let (mut client, _) = tap.accept().unwrap();
        let (mut from, mut to) = (upstream.try_clone().unwrap(), client.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let (mut recorded, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(length @ 1..) = client.read(&mut piece) {
            recorded.extend_from_slice(&piece[..length]);
            upstream.write_all(&piece[..length]).unwrap();
        }
        recorded
    });
    let key = server.admit(KeyRole::Person, 0);
    let mut caller = server.caller_at(&address, key.clone(), identity(5, Role::Client));
    caller.send(encode(&JobQuery::default(), &[b"a private name"]));
    server.run(&mut caller, |server, _| server.delivered.len() == 1);
    drop(caller);
    let recorded = recorder.join().unwrap();
    assert!(!recorded.windows(7).any(|it| it == b"private"));
    let mut replay = TcpStream::connect(&target).unwrap();
    replay.write_all(&recorded).unwrap();
    let mut bystander = server.connect(key, identity(6, Role::Client));
    server.run(&mut bystander, |server, _| server.refusal_count() > 0);
    assert_eq!(server.delivered.len(), 1);
}

/// Ending a context must not disturb the encryption of others (libzmq#4241).
#[test]
fn a_thousand_clients_come_and_go_during_a_transfer() {
    let mut server = Server::start();
    let key = server.admit(KeyRole::Person, 0);
    let mut sender = server.connect(key.clone(), identity(5, Role::Client));
    for round in 1..=50 {
        let address = server.network.address().to_owned();
        let visitor =
            |at| server.caller_at(&address, key.clone(), identity(round * 100 + at, Role::Client));
        let visitors: Vec<Caller> = (0..20).map(visitor).collect();
        sender.send(encode(&JobQuery::default(), &[&vec![7; 1 << 20]]));
        visitors.into_iter().for_each(|mut it| server.run(&mut it, |_, it| it.is_connected));
        server.run(&mut sender, |server, _| server.delivered.len() as u128 == round);
    }
    assert_eq!(server.refusal_count(), 0);
}

/// Without a ZAP handler, libzmq would admit any key and name none.
#[test]
fn a_frame_without_a_proven_key_is_dropped() {
    let delivered = |is_closed: bool| {
        let mut sessions = Sessions::new(identity(1, Role::Master), NetworkLimits::NODE);
        if is_closed {
            sessions.close_to_strangers(Default::default(), AccessList::default());
        }
        let (frame, mut count) =
            (encode_given(&proto::messages::file::FileRequest::default(), &[]), 0);
        sessions.receive(Clock::start().now(), Source::Bound(b"a"), &frame, &mut |event| {
            count += usize::from(matches!(event, NetworkEvent::Record { .. }));
        });
        count
    };
    assert_eq!((delivered(false), delivered(true)), (1, 0));
}
