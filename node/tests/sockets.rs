//! Tests real sockets over loopback: two processes, lost servers, late and corrupt replies, and
//! ordering.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod rpc;

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use self::rpc::{RpcClient, RpcError};
use node::clock::Clock;
use node::exposure::Exposure;
use node::logic::backoff::Backoff;
use node::logic::calls::{CallError, CallPolicy};
use node::logic::network::{
    Identity, Link, NetworkEffect, NetworkEvent, NetworkLimits, Peer, RoutingId,
};
use node::logic::refusal::Refusal;
use node::logic::sessions::{Route, Sessions, SocketChange, Source};
use node::network::{Network, NetworkError};
use node::waker::Waker;
use proto::catalogue::PROTOCOL_VERSION;
use proto::ids::{ClusterId, Incarnation, NodeId, RequestId};
use proto::messages::keyspace::{KeyRange, KeyResult};
use proto::messages::session::{Hello, HelloReply, Ping, Pong};
use proto::record::{Envelope, Message, Record, RecordError, Records, encode, stamp};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};

const LINK: Link = Link(1);

const SERVER: NodeId = NodeId(0x5e);

const CLIENT: NodeId = NodeId(0xc1);

/// The timeout of every wait in these tests, which turns a hang into a failure.
const LONGEST_WAIT: Duration = Duration::from_secs(20);

fn identity(node: NodeId, role: Role, incarnation: u64) -> Identity {
    Identity {
        node,
        role,
        cluster: ClusterId(7),
        incarnation: Incarnation(incarnation),
        version: "test".into(),
        address: String::new(),
    }
}

fn server(address: &str, incarnation: u64) -> Network {
    let identity = identity(SERVER, Role::Master, incarnation);
    Network::bind(identity, address, Exposure::Loopback, Clock::start()).unwrap()
}

/// Returns a request with the ID `number`.
fn question(number: u64) -> Vec<u8> {
    let envelope = Envelope { request_id: number, ..Default::default() };
    let parts = vec![&b""[..]; KeyRange::PARTS.len()];
    encode(&KeyRange { envelope, ..Default::default() }, &parts)
}

/// Returns the reply to request `number`. `by` identifies the server.
fn answer(number: u64, by: u64) -> Vec<u8> {
    let envelope = Envelope { request_id: number, ..Default::default() };
    let parts = vec![&b""[..]; KeyResult::PARTS.len()];
    encode(&KeyResult { envelope, index: by, ..Default::default() }, &parts)
}

fn read_answer(record: &Record<'_>) -> Result<Option<u64>, RecordError> {
    let result: KeyResult = record.read()?;
    Ok(Some(result.index))
}

fn until(network: &mut Network, clock: Clock, mut done: impl FnMut(NetworkEvent<'_>) -> bool) {
    let end = clock.now() + LONGEST_WAIT;
    let mut is_done = false;
    while !is_done {
        assert!(clock.now() < end, "nothing came: {:?}", network.counters());
        network.poll(Some(end), &mut |event| is_done |= done(event));
    }
}

/// A server on its own thread, stopped on drop.
struct Serving {
    address: String,
    stop: Arc<AtomicBool>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Serving {
    /// Starts a server that replies to each request with its incarnation.
    fn new(address: &str, incarnation: u64) -> Serving {
        let mut network = server(address, incarnation);
        let address = network.bound_address().unwrap().to_owned();
        let (stop, waker) = (Arc::new(AtomicBool::new(false)), network.waker());
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::SeqCst) {
                serve_once(&mut network, incarnation);
            }
        });
        Serving { address, stop, waker, thread: Some(thread) }
    }
}

fn serve_once(network: &mut Network, incarnation: u64) {
    let mut answers = Vec::new();
    network.poll(None, &mut |event| {
        if let NetworkEvent::Record { sender, record } = event {
            answers.push((sender.peer, answer(record.request_id().0, incarnation)));
        }
    });
    for (to, record) in answers {
        network.perform(NetworkEffect::Send { to, record });
    }
    network.flush();
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        self.waker.wake();
        if let Some(thread) = self.thread.take() {
            assert!(thread.join().is_ok() || std::thread::panicking());
        }
    }
}

/// The variable that gives the helper process its address, incarnation and behaviour.
const CHILD: &str = "REMUDA_TEST_SOCKETS";

#[test]
#[ignore = "is the process that the tests below start"]
fn process_that_serves() {
    let Ok(reported) = std::env::var(CHILD) else { return };
    let [address, incarnation, task] = reported.split(' ').collect::<Vec<_>>()[..] else {
        panic!()
    };
    let incarnation: u64 = incarnation.parse().unwrap();
    let mut network = server(address, incarnation);
    println!("bound {}", network.bound_address().unwrap());
    loop {
        if task == "dies" {
            network.poll(None, &mut |event| {
                if matches!(event, NetworkEvent::Record { .. }) {
                    // Simulate `kill -9` between request and reply: nothing is sent or closed.
                    let own = rustix::process::getpid();
                    rustix::process::kill_process(own, rustix::process::Signal::KILL).unwrap();
                }
            });
        } else {
            serve_once(&mut network, incarnation);
        }
    }
}

struct ServingProcess {
    child: Child,
    address: String,
}

impl ServingProcess {
    fn new(address: &str, incarnation: u64, task: &str) -> ServingProcess {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "process_that_serves", "--ignored", "--nocapture"])
            .env(CHILD, format!("{address} {incarnation} {task}"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let bound = lines.find_map(|line| {
            let line = line.unwrap();
            line.split_once("bound ").map(|(_, address)| address.to_owned())
        });
        ServingProcess { child, address: bound.unwrap() }
    }
}

impl Drop for ServingProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const QUICK: CallPolicy =
    CallPolicy { timeout: Duration::from_millis(150), attempts: 200, total_timeout: LONGEST_WAIT };

const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(5), longest: Duration::from_millis(50) };

fn client(address: &str, policy: CallPolicy) -> RpcClient {
    let identity = identity(CLIENT, Role::Client, 0);
    RpcClient::new(identity, Clock::start(), vec![address.into()], policy, BACKOFF).unwrap()
}

#[test]
fn two_processes_talk() {
    let serving = ServingProcess::new("tcp://127.0.0.1:*", 3, "answers");
    let mut client = client(&serving.address, CallPolicy { timeout: LONGEST_WAIT, ..QUICK });
    for number in 0..100 {
        assert_eq!(client.call(question(number), read_answer).unwrap(), 3);
    }
    assert_eq!(client.counters().repeated, 0);
    let pong = client.call(encode(&Ping::default(), &[]), |it| it.read::<Pong>().map(Some));
    assert!(pong.is_ok());
}

#[test]
fn a_server_killed_between_request_and_reply_answers_after_its_restart() {
    let mut first = ServingProcess::new("tcp://127.0.0.1:*", 1, "dies");
    let address = first.address.clone();
    let asked = address.clone();
    let asking = std::thread::spawn(move || {
        let mut client = client(&asked, QUICK);
        let answered = client.call(question(0), read_answer).unwrap();
        (answered, *client.counters())
    });
    // The server kills itself when it receives the request.
    use std::os::unix::process::ExitStatusExt;
    assert_eq!(first.child.wait().unwrap().signal(), Some(9));
    let _second = ServingProcess::new(&address, 2, "answers");
    let (answered, counters) = asking.join().unwrap();
    assert_eq!(answered, 2);
    assert!(counters.reset >= 1 && counters.repeated >= 1, "{counters:?}");
}

#[test]
fn a_client_without_server_gives_up_with_a_typed_error() {
    // A port that was free a moment ago.
    let address = Serving::new("tcp://127.0.0.1:*", 1).address.clone();
    let policy = CallPolicy { timeout: Duration::from_millis(10), attempts: 3, ..QUICK };
    let mut client = client(&address, policy);
    let error = client.call(question(0), read_answer).unwrap_err();
    let RpcError::Call(CallError::GaveUp { attempts: 3, last: None, .. }) = error else {
        panic!("{error:?}")
    };
    assert_eq!(client.counters().reset, 3);
}

/// A server on a bare socket that can send arbitrary bytes, stopped on drop.
struct BareServer {
    address: String,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl BareServer {
    /// Starts a server that calls `react` with each frame and its sender's routing ID.
    fn new(mut react: impl FnMut(&zmq::Socket, &[u8], &[u8]) + Send + 'static) -> BareServer {
        let context = zmq::Context::new();
        let socket = context.socket(zmq::ROUTER).unwrap();
        socket.set_router_handover(true).unwrap();
        socket.set_linger(0).unwrap();
        // The interval between checks of the stop flag.
        socket.set_rcvtimeo(20).unwrap();
        socket.bind("tcp://127.0.0.1:*").unwrap();
        let address = socket.get_last_endpoint().unwrap().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::SeqCst) {
                if let Ok(parts) = socket.recv_multipart(0) {
                    react(&socket, &parts[0], &parts[1]);
                }
            }
        });
        BareServer { address, stop, thread: Some(thread) }
    }
}

impl Drop for BareServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            assert!(thread.join().is_ok() || std::thread::panicking());
        }
    }
}

fn stamped(mut record: Vec<u8>, generation: u64, sequence: u64) -> Vec<u8> {
    stamp(&mut record, SERVER, generation, sequence);
    record
}

fn hello_reply(generation: u64) -> Vec<u8> {
    let reply = HelloReply {
        protocol_version: PROTOCOL_VERSION,
        role: Role::Master.to_wire(),
        cluster_uuid: ClusterId(7).to_wire(),
        ..Default::default()
    };
    stamped(encode(&reply, &[b"", b""]), generation, 1)
}

fn types(frame: &[u8]) -> Vec<u8> {
    Records::of(frame).filter_map(|it| it.ok().map(|it| it.message_type())).collect()
}

#[test]
fn an_answer_that_arrives_after_the_socket_was_reset_is_dropped() {
    let mut hellos = 0;
    let server = BareServer::new(move |socket, id, frame| {
        if !types(frame).contains(&Hello::TYPE) {
            return;
        }
        hellos += 1;
        let send = |record: Vec<u8>| socket.send_multipart([id, &record], 0).unwrap();
        send(hello_reply(hellos));
        // Ignore the first request, which came with the first hello. Its reply arrives late on the
        // next socket, before the correct reply.
        if hellos > 1 {
            send(stamped(answer(1, 666), hellos - 1, 2));
            send(stamped(answer(1, 42), hellos, 2));
        }
    });
    let mut client = client(&server.address, QUICK);
    assert_eq!(client.call(question(0), read_answer).unwrap(), 42);
    assert!(client.network().counters().old_generation >= 1);
    assert!(client.counters().repeated >= 1);
}

#[test]
fn the_client_gives_up_on_a_server_that_sends_garbage() {
    let mut frames = 0u32;
    let server = BareServer::new(move |socket, id, _| {
        frames += 1;
        let garbage = [frames as u8; 100];
        socket.send_multipart([id, &garbage[..]], 0).unwrap();
    });
    let policy = CallPolicy { attempts: 3, ..QUICK };
    let mut client = client(&server.address, policy);
    for _ in 0..20 {
        let error = client.call(question(0), read_answer).unwrap_err();
        let RpcError::Call(CallError::GaveUp { attempts: 3, .. }) = error else {
            panic!("{error:?}")
        };
        // On a busy machine all three attempts may pass before connecting; try again then.
        if client.network().counters().malformed.total() > 0 {
            return;
        }
    }
    panic!("no garbage came");
}

#[test]
fn an_answer_of_another_type_is_a_typed_error() {
    let server = BareServer::new(move |socket, id, _| {
        socket.send_multipart([id, &hello_reply(1)], 0).unwrap();
        let other = Envelope { request_id: 1, ..Default::default() };
        let other = encode(&Pong { envelope: other, ..Default::default() }, &[]);
        socket.send_multipart([id, &stamped(other, 1, 2)], 0).unwrap();
    });
    let mut client = client(&server.address, QUICK);
    let error = client.call(question(0), read_answer).unwrap_err();
    assert!(matches!(error, RpcError::Answer(RecordError::OtherType { .. })), "{error:?}");
}

#[test]
fn malformed_frames_get_typed_errors_and_do_not_affect_other_peers() {
    let serving = Serving::new("tcp://127.0.0.1:*", 1);
    let mut honest = client(&serving.address, CallPolicy { timeout: LONGEST_WAIT, ..QUICK });
    let context = zmq::Context::new();
    let hostile = context.socket(zmq::DEALER).unwrap();
    hostile.set_linger(0).unwrap();
    hostile.set_rcvtimeo(LONGEST_WAIT.as_millis() as i32).unwrap();
    hostile.connect(&serving.address).unwrap();
    let mut truncated = question(1);
    truncated[25..33].copy_from_slice(&5_000u64.to_le_bytes());
    let mut unknown = question(1);
    unknown[0] = 0xff;
    let mut too_large = question(1);
    too_large[25..33].copy_from_slice(&u64::MAX.to_le_bytes());
    for (frame, code) in [
        (vec![7; 10], ErrorCode::Malformed),
        (truncated, ErrorCode::Malformed),
        (unknown, ErrorCode::UnknownType),
        (too_large, ErrorCode::TooLarge),
        (question(1), ErrorCode::HelloFirst),
    ] {
        // A message with three parts is ignored without a reply.
        hostile.send_multipart([&b"a"[..], b"b", b"c"], 0).unwrap();
        hostile.send(&frame[..], 0).unwrap();
        let reply = hostile.recv_bytes(0).unwrap();
        let record = Records::of(&reply).next().unwrap().unwrap();
        assert_eq!(Refusal::from_record(&record).unwrap().code, code);
        assert_eq!(honest.call(question(0), read_answer).unwrap(), 1);
    }
    assert_eq!(honest.counters().repeated, 0);
}

/// An event that the server sees during a script.
#[derive(Debug, PartialEq)]
enum Seen {
    Joined,
    Gone,
    Question(u64),
}

fn see(event: &NetworkEvent<'_>) -> Option<Seen> {
    match event {
        NetworkEvent::Joined { .. } => Some(Seen::Joined),
        NetworkEvent::Gone { .. } => Some(Seen::Gone),
        NetworkEvent::Record { record, .. } => Some(Seen::Question(record.request_id().0)),
        _ => None,
    }
}

/// The script has three consecutive connections, each with records of several sizes.
const CONNECTIONS: u64 = 3;

const QUESTIONS: u64 = 2_000;

fn script(connection: u64, address: &str) -> Vec<NetworkEffect> {
    let mut effects = vec![NetworkEffect::Open { link: LINK, address: address.into() }];
    for number in 0..QUESTIONS {
        let number = connection * QUESTIONS + number + 1;
        let mut record = question(number);
        if number.is_multiple_of(7) {
            let filling = vec![1; 20_000];
            let mut parts = vec![&b""[..]; KeyRange::PARTS.len()];
            parts[0] = &filling;
            let envelope = Envelope { request_id: number, ..Default::default() };
            record = encode(&KeyRange { envelope, ..Default::default() }, &parts);
        }
        effects.push(NetworkEffect::Send { to: Peer::Link(LINK), record });
    }
    effects
}

fn seen_through_real_sockets() -> Vec<Seen> {
    let clock = Clock::start();
    let mut server = server("tcp://127.0.0.1:*", 1);
    let address = server.bound_address().unwrap().to_owned();
    let (done, next) = std::sync::mpsc::channel();
    let asking = std::thread::spawn(move || {
        let identity = identity(CLIENT, Role::Worker, 1);
        let mut client = Network::client(identity, clock).unwrap();
        for connection in 0..CONNECTIONS {
            script(connection, &address).into_iter().for_each(|it| client.perform(it));
            while next.try_recv().is_err() {
                client.poll(Some(clock.now() + Duration::from_millis(5)), &mut |_| {});
            }
        }
    });
    let mut seen = Vec::new();
    for connection in 1..=CONNECTIONS {
        until(&mut server, clock, |event| {
            seen.extend(see(&event));
            seen.last() == Some(&Seen::Question(connection * QUESTIONS))
        });
        done.send(()).unwrap();
    }
    asking.join().unwrap();
    seen
}

/// Runs the same script without sockets, as the simulator would. Every frame arrives a second time
/// after its connection has ended.
fn seen_without_sockets() -> Vec<Seen> {
    let limits = NetworkLimits::NODE;
    let mut client = Sessions::new(identity(CLIENT, Role::Worker, 1), limits);
    let mut server = Sessions::new(identity(SERVER, Role::Master, 1), limits);
    let (mut seen, mut late) = (Vec::new(), Vec::new());
    let id = RoutingId::of(CLIENT);
    let source = Source::Bound(id.as_bytes());
    let mut now = Instant(0);
    for connection in 0..CONNECTIONS {
        let mut generation = None;
        for effect in script(connection, "tcp://x:1") {
            if let Some(SocketChange::Open { generation: opened, .. }) = client.perform(now, effect)
            {
                generation = Some(opened);
            }
        }
        let mut sent = Vec::new();
        while let Some((route, frame)) = client.take_frame() {
            assert_eq!(Some(route), generation.map(|it| Route::Link(LINK, it)));
            server.receive(now, source, &frame, &mut |event| seen.extend(see(&event)));
            sent.push(frame);
        }
        for frame in std::mem::replace(&mut late, sent) {
            server.receive(now, source, &frame, &mut |event| seen.extend(see(&event)));
        }
        now += Duration::from_secs(1);
    }
    assert!(server.counters().old_generation >= QUESTIONS);
    seen
}

#[test]
fn real_sockets_and_the_bare_sessions_deliver_in_the_same_order() {
    let real = seen_through_real_sockets();
    assert!(real == seen_without_sockets());
    assert_eq!(real.len() as u64, CONNECTIONS * (QUESTIONS + 2) - 1);
}

#[test]
fn an_idle_network_sleeps_and_a_wake_ends_its_poll() {
    let serving = Serving::new("tcp://127.0.0.1:*", 1);
    let clock = Clock::start();
    let identity = identity(CLIENT, Role::Worker, 1);
    let mut network =
        Network::bind(identity, "tcp://127.0.0.1:*", Exposure::Loopback, clock).unwrap();
    network.perform(NetworkEffect::Open { link: LINK, address: serving.address.clone() });
    // An unreachable link with a queued record.
    let nobody = Link(2);
    network.perform(NetworkEffect::Open { link: nobody, address: "tcp://127.0.0.1:1".into() });
    network.perform(NetworkEffect::Send { to: Peer::Link(nobody), record: question(1) });
    until(&mut network, clock, |event| matches!(event, NetworkEvent::Connected { .. }));
    let before = network.wakeups();
    let end = clock.now() + Duration::from_millis(300);
    while clock.now() < end {
        network.poll(Some(end), &mut |_| {});
    }
    let wakeups = network.wakeups() - before;
    assert!(wakeups <= 20, "{wakeups} wake-ups in 300 ms without anything to do");

    // A wake before the poll is not lost, and a wake during the poll ends it.
    let waker = network.waker();
    waker.wake();
    assert_eq!(network.poll(None, &mut |_| {}), 0);
    let waking = std::thread::spawn(move || waker.wake());
    network.poll(None, &mut |_| {});
    waking.join().unwrap();
}

#[test]
fn an_exposed_address_is_refused() {
    for address in ["tcp://0.0.0.0:*", "tcp://*:*", "nonsense"] {
        let identity = identity(SERVER, Role::Master, 1);
        let bound = Network::bind(identity, address, Exposure::Loopback, Clock::start());
        assert!(matches!(bound, Err(NetworkError::Exposed(_))), "{address}");
    }
    let identity = identity(SERVER, Role::Master, 1);
    let bound = Network::bind(identity, "tcp://0.0.0.0:*", Exposure::Insecure, Clock::start());
    assert!(bound.is_ok());
}

#[test]
fn an_address_in_use_or_unusable_is_a_typed_error() {
    let serving = Serving::new("tcp://127.0.0.1:*", 1);
    let taken = Network::bind(
        identity(CLIENT, Role::Worker, 1),
        &serving.address,
        Exposure::Loopback,
        Clock::start(),
    );
    assert!(matches!(taken, Err(NetworkError::Bind { .. })));
    // The failure is reported at once, without another event ending the poll.
    let clock = Clock::start();
    let mut network = Network::client(identity(CLIENT, Role::Worker, 1), clock).unwrap();
    network.perform(NetworkEffect::Open { link: LINK, address: "not an address".into() });
    assert_eq!(network.poll(None, &mut |_| {}), 1);
    let mut client = client("not an address", QUICK);
    let error = client.call(question(0), read_answer).unwrap_err();
    let RpcError::Call(CallError::Refused(refusal)) = error else { panic!("{error:?}") };
    assert_eq!(refusal.code, ErrorCode::Invalid);
}

#[test]
fn replies_carry_the_request_id() {
    let serving = Serving::new("tcp://127.0.0.1:*", 1);
    let mut client = client(&serving.address, QUICK);
    for expected in 1..5 {
        let id = client.call(question(0), |it| Ok(Some(it.request_id()))).unwrap();
        assert_eq!(id, RequestId(expected));
    }
}

#[test]
fn the_built_in_libzmq_has_curve() {
    assert_eq!((zmq::version(), zmq::has("curve")), ((4, 3, 5), Some(true)));
    let context = zmq::Context::new();
    let [server, client] = [zmq::PULL, zmq::PUSH].map(|kind| context.socket(kind).unwrap());
    let [theirs, ours] = [(); 2].map(|()| zmq::CurveKeyPair::new().unwrap());
    server.set_curve_server(true).unwrap();
    server.set_curve_secretkey(&theirs.secret_key).unwrap();
    server.set_rcvtimeo(20_000).unwrap();
    server.bind("tcp://127.0.0.1:*").unwrap();
    client.set_curve_serverkey(&theirs.public_key).unwrap();
    client.set_curve_publickey(&ours.public_key).unwrap();
    client.set_curve_secretkey(&ours.secret_key).unwrap();
    client.set_linger(0).unwrap();
    client.connect(&server.get_last_endpoint().unwrap().unwrap()).unwrap();
    client.send("secret", 0).unwrap();
    assert_eq!(server.recv_bytes(0).unwrap(), b"secret");
}

#[test]
fn a_link_reconnects_after_a_protocol_error() {
    use std::io::{Read, Write};

    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let path = folder.path().join("socket");
    let address = format!("ipc://{}", path.display());
    let impostor = std::os::unix::net::UnixListener::bind(&path).unwrap();
    let clock = Clock::start();
    let mut client = Network::client(identity(CLIENT, Role::Master, 1), clock).unwrap();
    client.perform(NetworkEffect::Open { link: LINK, address: address.clone() });
    // The greeting of ZMTP 3.1 with a security mechanism that the client does not use.
    let mut greeting = b"\xff\0\0\0\0\0\0\0\x01\x7f\x03\x01PLAIN".to_vec();
    greeting.resize(64, 0);
    let (mut connection, _) = impostor.accept().unwrap();
    connection.set_read_timeout(Some(LONGEST_WAIT.to_std())).unwrap();
    connection.write_all(&greeting).unwrap();
    connection.read_to_end(&mut Vec::new()).unwrap();
    drop(impostor);
    // A process that another test is starting may still hold the listener.
    std::fs::remove_file(&path).unwrap();
    let _serving = Serving::new(&address, 1);
    until(&mut client, clock, |event| matches!(event, NetworkEvent::Connected { .. }));
}

#[test]
fn links_can_exceed_the_socket_limit_of_one_libzmq_context() {
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).unwrap();
    let folder = tempfile::tempdir_in("/tmp").unwrap();
    let (clock, serving) = (Clock::start(), Serving::new("tcp://127.0.0.1:*", 1));
    let mut client = Network::client(identity(CLIENT, Role::Client, 0), clock).unwrap();
    for number in 2..1_100 {
        let address = format!("ipc://{}/{number}", folder.path().display());
        client.perform(NetworkEffect::Open { link: Link(number), address });
    }
    client.perform(NetworkEffect::Open { link: LINK, address: serving.address.clone() });
    until(&mut client, clock, |event| matches!(event, NetworkEvent::Connected { .. }));
}
