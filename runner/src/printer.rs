//! Prints the streams of tasks, each line whole.

use std::io::Write;

use client::Client;
use proto::segment::Output;
use proto::status::OutputKind;
use remuda::view::plain_text;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use terminal::failure::Failure;
use terminal::output::{self, style::Stream};

use crate::task_stream::{PrintingLock, TaskStream};

pub(crate) const STREAMS: [OutputKind; 2] = [OutputKind::Stdout, OutputKind::Stderr];

/// Returns an item or a path for a message.
pub(crate) fn shown(label: &[u8]) -> String {
    format!("{:.200}", plain_text(label).replace('\n', "\\n"))
}

pub(crate) struct Printer {
    has_tags: bool,
    has_printed: bool,
    lock: Option<PrintingLock>,
}

/// What `--line-buffer` has read of a running task.
#[derive(Debug, Default)]
pub(crate) struct Live {
    pub(crate) attempt: u64,
    pub(crate) streams: [LiveStream; 2],
}

#[derive(Debug, Default)]
pub(crate) struct LiveStream {
    pub(crate) printed_bytes: u64,
    unfinished_line: Vec<u8>,
}

impl LiveStream {
    pub(crate) fn read_bytes(&self) -> u64 {
        self.printed_bytes + self.unfinished_line.len() as u64
    }

    /// Adds the next bytes, and returns the lines that are whole now.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> Vec<u8> {
        let end = bytes
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |last| self.unfinished_line.len() + last + 1);
        self.unfinished_line.extend(bytes);
        self.printed_bytes += end as u64;
        self.unfinished_line.drain(..end).collect()
    }
}

impl Printer {
    pub(crate) fn new(has_tags: bool, local_run: Option<&str>) -> Printer {
        Printer { has_tags, has_printed: false, lock: local_run.and_then(PrintingLock::of) }
    }

    /// Prints a stored stream from the start of a line on.
    pub(crate) fn print_stored(
        &mut self,
        client: &Client,
        stream: &Output,
        mut offset: u64,
        label: &[u8],
    ) -> Result<(), Failure> {
        let mut begins_line = true;
        let opened = TaskStream::open(client, stream)?;
        while offset < opened.length {
            let piece = opened.piece(offset)?;
            offset += piece.len() as u64;
            // Tags can make short lines many times as long.
            for bytes in piece.chunks(64 << 10) {
                self.print(stream.kind, bytes, label, begins_line)?;
                begins_line = bytes.ends_with(b"\n");
            }
        }
        Ok(())
    }

    pub(crate) fn print(
        &mut self,
        kind: OutputKind,
        bytes: &[u8],
        label: &[u8],
        begins_line: bool,
    ) -> Result<(), Failure> {
        let mut tagged = Vec::new();
        if self.has_tags {
            for (number, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
                if number > 0 || begins_line {
                    tagged.extend([label, b"\t"].concat());
                }
                tagged.extend(line);
            }
        }
        let bytes = if self.has_tags { &tagged } else { bytes };
        self.has_printed |= kind == OutputKind::Stdout && !bytes.is_empty();
        let write = || {
            if kind == OutputKind::Stdout {
                return output::print_bytes(bytes);
            }
            output::wrote(Stream::Error, bytes);
            std::io::stderr().write_all(bytes).map_err(|error| Failure::output(&error))
        };
        match &self.lock {
            Some(lock) => lock.during(write),
            None => write(),
        }
    }

    /// Fails if a reader such as `head` has had enough, although no task prints now.
    pub(crate) fn check_reader(&self) -> Result<(), Failure> {
        let mut stdout = [PollFd::from_borrowed_fd(rustix::stdio::stdout(), PollFlags::empty())];
        let is_gone = self.has_printed
            && poll(&mut stdout, Some(&Timespec::default())).is_ok()
            && stdout[0].revents().contains(PollFlags::ERR);
        if is_gone { Err(Failure::output(&std::io::ErrorKind::BrokenPipe.into())) } else { Ok(()) }
    }
}
