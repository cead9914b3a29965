//! Keeps the streams of a done task that `-k` cannot print yet. `--resume` prints them, and does not run it again.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use client::Client;
use node::files::{Files, RealFiles};
use proto::ids::{JobId, TaskIndex};
use proto::segment::Output;
use proto::status::OutputKind;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use crate::printer::{Printer, STREAMS};
use crate::task_stream::TaskStream;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeldStreams {
    InCluster {
        job: JobId,
        task: u32,
    },
    /// The private servers soon delete theirs.
    Copied(Copies),
}

/// The files of one task, which lie beside the journal of its run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Copies(PathBuf);

impl HeldStreams {
    pub(crate) fn job(&self) -> Option<JobId> {
        match self {
            HeldStreams::InCluster { job, .. } => Some(*job),
            HeldStreams::Copied(_) => None,
        }
    }

    pub(crate) fn copies(&self) -> Option<&Copies> {
        match self {
            HeldStreams::InCluster { .. } => None,
            HeldStreams::Copied(copies) => Some(copies),
        }
    }

    pub(crate) fn print(
        &self,
        client: &Client,
        printer: &mut Printer,
        label: &[u8],
    ) -> Result<(), Failure> {
        match self {
            HeldStreams::Copied(copies) => copies.print(printer, label),
            &HeldStreams::InCluster { job, task } => {
                let outputs = client.task_outputs(job, TaskIndex(task.into())).or_fail()?;
                let mut streams = outputs.iter().filter(|output| STREAMS.contains(&output.kind));
                streams.try_for_each(|stream| printer.print_stored(client, stream, 0, label))
            }
        }
    }
}

impl Copies {
    pub(crate) fn at(journal: &Path, number: u32) -> Copies {
        Copies(journal.with_extension(number.to_string()))
    }

    /// Returns the journal beside which one of these files lies.
    pub(crate) fn journal_of(file: &Path) -> PathBuf {
        file.with_extension("").with_extension("")
    }

    pub(crate) fn paths(&self) -> [PathBuf; 2] {
        STREAMS.map(|kind| self.path_of(kind))
    }

    pub(crate) fn exist(&self) -> bool {
        self.path_of(OutputKind::Stdout).exists()
    }

    /// Returns false, and leaves nothing, unless all is written and the disk keeps `spare_bytes`.
    pub(crate) fn write(&self, client: &Client, streams: &[Output], spare_bytes: u64) -> bool {
        let opened = streams.iter().map(|stream| TaskStream::open(client, stream));
        let Ok(mut opened) = opened.collect::<Result<Vec<_>, _>>() else { return false };
        // A stream that is a file already needs no more room.
        opened.retain(|stream| !stream.link_at(&self.path_of(stream.stored.kind)));
        if opened.is_empty() {
            return true;
        }
        let needed_bytes = opened.iter().map(|stream| stream.length).sum::<u64>() + spare_bytes;
        let free_bytes = RealFiles.free_bytes(&self.0.with_file_name(""));
        let has_room = free_bytes.is_ok_and(|free_bytes| free_bytes >= needed_bytes);
        let is_written = has_room && opened.iter().all(|stream| self.write_one(stream).is_some());
        if !is_written {
            self.remove();
        }
        is_written
    }

    fn write_one(&self, stream: &TaskStream<'_>) -> Option<()> {
        let mut file = File::create(self.path_of(stream.stored.kind)).ok()?;
        let mut offset = 0;
        while offset < stream.length {
            let piece = stream.piece(offset).ok()?;
            offset += piece.len() as u64;
            file.write_all(&piece).ok()?;
        }
        Some(())
    }

    fn print(&self, printer: &mut Printer, label: &[u8]) -> Result<(), Failure> {
        for kind in STREAMS {
            let path = self.path_of(kind);
            if kind == OutputKind::Stderr && !path.exists() {
                continue;
            }
            let reading = || format!("read {}", path.display());
            let mut file = BufReader::new(File::open(&path).context(reading)?);
            let mut begins_line = true;
            while let bytes @ [_, ..] = file.fill_buf().context(reading)? {
                printer.print(kind, bytes, label, begins_line)?;
                begins_line = bytes.ends_with(b"\n");
                let length = bytes.len();
                file.consume(length);
            }
        }
        Ok(())
    }

    /// What stays goes with the journal.
    pub(crate) fn remove(&self) {
        self.paths().into_iter().for_each(|path| _ = fs::remove_file(path));
    }

    fn path_of(&self, kind: OutputKind) -> PathBuf {
        self.0.with_added_extension(if kind == OutputKind::Stdout { "out" } else { "err" })
    }
}
