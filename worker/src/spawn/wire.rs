//! The protocol between the worker and a helper: length-prefixed records over a socket pair, some
//! with file descriptors.
//!
//! Both ends are the same build of the same program, so the protocol has no version. An oversized
//! or malformed record ends the connection.

use std::collections::VecDeque;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::observer::{Scope, Seen};

/// The maximum size of a record. It fits a description's arguments and environment with room to
/// spare.
const RECORD_BYTES: usize = 16 << 20;

/// A request from the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
#[expect(clippy::large_enum_variant, reason = "nearly every request is a spawn")]
pub(super) enum Request {
    /// Start a process.
    Spawn {
        /// The unique ID that the answers refer to.
        id: u64,
        /// The process to start.
        command: Command,
        /// True if the record comes with the `cgroup.procs` descriptor of a cgroup to join.
        has_cgroup: bool,
        /// True if the record comes with a descriptor for standard input, after that of the cgroup.
        has_stdin: bool,
        /// True if the helper must report the start, in addition to the exit.
        report_start: bool,
    },
    /// Enter a root. This is the first request, or none is.
    Enter(Box<super::root::Entrance>),
    /// Send SIGTERM to a process group. The exit is then reported once all descendants have exited.
    Terminate {
        /// The ID of the `Spawn` request.
        id: u64,
    },
    /// Kill a process group, unless it has exited.
    Kill {
        /// The ID of the `Spawn` request.
        id: u64,
    },
}

/// A process to start, in a process group of its own. Paths are absolute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub(crate) struct Command {
    /// The executable.
    pub(crate) program: Vec<u8>,
    /// The value of `argv[0]`.
    pub(crate) name: Vec<u8>,
    /// The remaining arguments.
    pub(crate) arguments: Vec<Vec<u8>>,
    /// The complete environment.
    pub(crate) environment: Vec<(Vec<u8>, Vec<u8>)>,
    /// The working folder.
    pub(crate) folder: Vec<u8>,
    /// The file to use as standard input.
    pub(crate) stdin: Option<Vec<u8>>,
    /// The file mode creation mask.
    pub(crate) umask: u32,
    /// The file that standard output is appended to.
    pub(crate) stdout: Vec<u8>,
    /// The file that standard error is appended to.
    pub(crate) stderr: Vec<u8>,
    /// A file whose one byte becomes 1 before anything is appended to a stream.
    pub(crate) print_mark: Option<Vec<u8>>,
    /// True if the streams pass through pipes beside their files, into which the worker can look.
    pub(crate) has_named_pipes: bool,
    /// The PID file that identifies the process to a later incarnation.
    pub(crate) pid_file: Vec<u8>,
    /// Set if the helper must report which paths the processes use.
    pub(crate) scope: Option<Box<Scope>>,
}

/// The culprit of a failed start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub(crate) enum Blame {
    /// The machine is temporarily short of something.
    Shortage,
    /// The machine or the task's cgroup has too little memory.
    Memory,
    /// This worker lacks the program, or cannot execute it.
    Worker,
    /// The command would fail on any worker.
    Task,
}

/// An answer from the helper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub(crate) enum Answer {
    /// The process is running.
    Started {
        /// The ID of the request.
        id: u64,
        /// The ID of the process and of its group.
        pid: u32,
    },
    /// The process could not be started. No further answer follows.
    NotStarted {
        /// The ID of the request.
        id: u64,
        /// The error message.
        reason: String,
        /// The culprit.
        blame: Blame,
    },
    /// The process and its group have exited.
    Ended {
        /// The ID of the request.
        id: u64,
        /// The exit code, or the negated signal number if a signal ended the process.
        exit_code: i32,
        /// The CPU time of the process and the children that it reaped, in microseconds.
        cpu_us: u64,
        /// The highest peak resident memory of any one of those processes.
        peak_memory_bytes: u64,
        /// True if it is certain that no descendant of the process remains.
        left_no_processes: bool,
        /// The number of the error by which standard output was lost. The process was then killed.
        stdout_error: Option<i32>,
        /// The same for standard error. The process has gone on.
        stderr_error: Option<i32>,
        /// True if other processes of the task were killed while they could still print.
        is_cut_short: bool,
        /// Set if the command has a scope.
        seen: Option<Box<Seen>>,
    },
}

impl Answer {
    pub(super) fn id(&self) -> u64 {
        match self {
            Answer::Started { id, .. }
            | Answer::NotStarted { id, .. }
            | Answer::Ended { id, .. } => *id,
        }
    }
}

/// The error for a malformed or oversized record.
#[derive(Debug)]
pub(super) struct Damaged;

/// Encodes a record with its length prefix.
pub(super) fn encode<T: Serialize>(record: &T) -> Result<Vec<u8>, Damaged> {
    let mut bytes = postcard::to_extend(record, vec![0; 4]).map_err(|_| Damaged)?;
    let length = bytes.len() - 4;
    if length > RECORD_BYTES {
        return Err(Damaged);
    }
    let length = u32::try_from(length).map_err(|_| Damaged)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    Ok(bytes)
}

/// A buffer for received bytes that do not form a complete record yet.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    bytes: Vec<u8>,
}

impl Incoming {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Takes the next complete record.
    pub(super) fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Damaged> {
        let Some((length, rest)) = self.bytes.split_first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*length) as usize;
        if length > RECORD_BYTES {
            return Err(Damaged);
        }
        let Some(record) = rest.get(..length) else { return Ok(None) };
        let (record, left) = postcard::take_from_bytes(record).map_err(|_| Damaged)?;
        if !left.is_empty() {
            return Err(Damaged);
        }
        self.bytes.drain(..4 + length);
        Ok(Some(record))
    }
}

/// Sends a record together with up to two descriptors, which arrive no later than the record's
/// first byte.
pub(super) fn send_with(
    mut stream: &UnixStream,
    bytes: &[u8],
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::Error::other("there is no space for a descriptor"));
    }
    let sent = rustix::io::retry_on_intr(|| {
        sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)
    })?;
    stream.write_all(bytes.get(sent..).unwrap_or_default())
}

/// Reads bytes into `buffer` and appends any received descriptors to `descriptors`. Returns 0 at
/// the end of the stream.
pub(super) fn receive(
    stream: &UnixStream,
    buffer: &mut [u8],
    descriptors: &mut VecDeque<OwnedFd>,
) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let parts = &mut [IoSliceMut::new(buffer)];
    // Keep started programs from inheriting the descriptors.
    let received = recvmsg(stream, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(sent) = message {
            descriptors.extend(sent);
        }
    }
    Ok(received.bytes)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};

    use super::*;

    #[test]
    fn descriptors_come_with_their_records() {
        let (here, there) = UnixStream::pair().unwrap();
        for content in ["first", "second"] {
            (&here).write_all(&encode(&Request::Kill { id: 1 }).unwrap()).unwrap();
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(content.as_bytes()).unwrap();
            file.rewind().unwrap();
            let record = encode(&Request::Kill { id: 2 }).unwrap();
            send_with(&here, &record, &[std::os::fd::AsFd::as_fd(&file)]).unwrap();
        }
        drop(here);
        let mut incoming = Incoming::default();
        let mut descriptors = VecDeque::new();
        let mut buffer = [0; 3];
        let mut contents = Vec::new();
        loop {
            let count = receive(&there, &mut buffer, &mut descriptors).unwrap();
            if count == 0 {
                break;
            }
            incoming.push(&buffer[..count]);
            while let Some(record) = incoming.next::<Request>().unwrap() {
                if record == (Request::Kill { id: 2 }) {
                    let mut content = String::new();
                    let mut file = std::fs::File::from(descriptors.pop_front().unwrap());
                    file.read_to_string(&mut content).unwrap();
                    contents.push(content);
                }
            }
        }
        assert_eq!((contents, descriptors.len()), (vec!["first".into(), "second".into()], 0));
    }

    #[test]
    fn records_are_reassembled_from_single_bytes() {
        let records = [Request::Kill { id: 7 }, Request::Kill { id: u64::MAX }];
        let bytes: Vec<u8> = records.iter().flat_map(|it| encode(it).unwrap()).collect();
        let mut incoming = Incoming::default();
        let mut found = Vec::new();
        for byte in bytes {
            incoming.push(&[byte]);
            found.extend(incoming.next::<Request>().unwrap());
        }
        assert_eq!(found, records);
    }

    #[test]
    fn damaged_records_are_refused() {
        for bytes in [&[255; 4][..], &[1, 0, 0, 0, 9], &[3, 0, 0, 0, 2, 7, 7]] {
            let mut incoming = Incoming::default();
            incoming.push(bytes);
            assert!(incoming.next::<Request>().is_err(), "{bytes:?}");
        }
    }
}
