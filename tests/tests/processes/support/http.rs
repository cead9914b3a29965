//! Runs `remuda dashboard`, and sends it requests byte for byte, also wrong ones.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};

use crate::support::cluster::{Cluster, LONG};

/// A running dashboard with a login. It ends on drop.
pub(crate) struct Dashboard {
    process: Child,
    links: Mutex<Receiver<String>>,
    port: u16,
    pub(crate) login: String,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Dashboard {
    pub(crate) fn of(cluster: &Cluster, flags: &[&str]) -> Dashboard {
        Dashboard::start(cluster.command(&[&["dashboard", "--port", "0"], flags].concat()))
    }

    pub(crate) fn start(mut command: Command) -> Dashboard {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("start the dashboard");
        let ((sender, links), stdout) =
            (channel(), BufReader::new(process.stdout.take().expect("its output")));
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        let mut dashboard =
            Dashboard { process, links: Mutex::new(links), port: 0, login: String::new() };
        dashboard
            .links
            .lock()
            .expect("the lock")
            .recv_timeout(LONG.to_std())
            .expect("a first link");
        let mut notes = BufReader::new(dashboard.process.stderr.as_mut().expect("its notes"))
            .lines()
            .map(Result::unwrap);
        let port = |note: String| note.split_once("127.0.0.1:")?.1.split(';').next()?.parse().ok();
        dashboard.port = notes.find_map(port).expect("a note with the port");
        dashboard.login = dashboard.log_in();
        dashboard
    }

    /// Presses Enter, and returns the new link.
    pub(crate) fn link(&self) -> String {
        self.process.stdin.as_ref().expect("its input").write_all(b"\n").expect("press Enter");
        self.links.lock().expect("the lock").recv_timeout(LONG.to_std()).expect("a link")
    }

    pub(crate) fn link_secret(&self) -> String {
        self.link().split_once("?login=").expect("a secret").1.to_owned()
    }

    pub(crate) fn log_in(&self) -> String {
        let link = json!({ "secret": self.link_secret() }).to_string();
        self.send("POST /api/v1/login", &[], &link).json()["login"]
            .as_str()
            .expect("a login")
            .to_owned()
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("connect");
        stream.set_read_timeout(Some(LONG.to_std())).expect("set a timeout");
        stream
    }

    /// Sends a request with the login.
    pub(crate) fn ask(&self, line: &str, body: &str) -> Answer {
        self.send(line, &[("Authorization", &format!("Bearer {}", self.login))], body)
    }

    pub(crate) fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        let host = headers.iter().all(|it| it.0 != "Host").then_some(&("Host", "localhost"));
        let headers: String =
            host.into_iter().chain(headers).map(|(name, it)| format!("{name}: {it}\r\n")).collect();
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut text) = (self.connect(), String::new());
        // A server that refuses a request may reset the connection after its answer.
        let outcome = (stream.write_all(request.as_bytes()), stream.read_to_string(&mut text));
        let (head, body) =
            text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{line}: {outcome:?}"));
        Answer {
            status: head[9..12].parse().expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

impl Answer {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.body).expect("JSON")
    }

    /// Returns the status and the code of a problem, such as `404 not_found`.
    pub(crate) fn code(&self) -> String {
        let problem: Value = serde_json::from_str(&self.body).unwrap_or_default();
        format!("{} {}", self.status, problem["code"].as_str().unwrap_or(&self.body))
    }

    /// Returns the value of a header, or an empty text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.head
            .lines()
            .find_map(|it| it.strip_prefix(name)?.strip_prefix(": "))
            .unwrap_or_default()
    }
}
