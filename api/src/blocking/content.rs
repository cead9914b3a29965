//! Reads one file of the cluster in ranges, and stores one from a stream.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;

use client::{FileWriter, OutputAt, Resolved};
use proto::segment::OutputContent;
use proto::status::OutputKind;
use uuid::Uuid;

use super::cluster::Cluster;
use super::files::{check_name, is_link};
use super::outputs::cut;
use crate::error::{Error, Result};
use crate::requests::source::{Root, Source, task_and_path};
use crate::requests::transfer::Stored;

/// An open file. It stays the same if its name is pointed elsewhere.
#[derive(Clone, Debug)]
pub struct Content {
    cluster: Cluster,
    /// A length of `u64::MAX` is unknown.
    stored: OutputContent,
    cut: Option<String>,
    /// Says which attempt this is, if the address leaves that open.
    notes: Vec<String>,
}

/// # Streams
impl Cluster {
    /// Opens a stored file, or an output of a task.
    pub fn open(&self, source: &Source) -> Result<Content> {
        self.content(source)
    }

    /// Writes a file of any size to `target`, in order. Returns a remark if a part of a task's
    /// output is missing.
    pub fn read_into(&self, source: &Source, target: &mut dyn Write) -> Result<Vec<String>> {
        if let Root::Job(job) = &source.root
            && let Some(place) = task_and_path(&source.path)?.filter(|it| it.attempt.is_some())
            && let Some(mut running) = self.job(job)?.running_path(place)?
        {
            return running.read_into(target).map(|()| Vec::new());
        }
        let content = self.content(source)?;
        content.read_into(0..u64::MAX, target)?;
        Ok(content.cut.into_iter().chain(content.notes).collect())
    }

    /// Stores all that `from` gives as a file, and points a name at it. After an error, the name is
    /// unchanged. Without a name, the file may be deleted after an hour unless a job uses it.
    pub fn put_from(
        &self,
        from: &mut dyn Read,
        name: Option<&str>,
        is_executable: bool,
    ) -> Result<Stored> {
        name.map(check_name).transpose()?;
        let client = self.client();
        let mut writer = FileWriter::default();
        let mut buffer = vec![0; 256 << 10];
        loop {
            match from.read(&mut buffer) {
                Ok(0) => break,
                Ok(length) => writer.write(client, &buffer[..length])?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::cannot("read the content", &error)),
            }
        }
        let (pointer, report) = writer.finish_with_report(client)?;
        if let Some(name) = name {
            client.set_name_as(
                name,
                pointer,
                if is_executable { 0o755 } else { 0o644 },
                report.stamp,
            )?;
        } else {
            client.spare_unnamed(report.stamp)?;
        }
        Ok(Stored { file: pointer.file.to_uuid(), notes: Vec::new() })
    }

    fn content(&self, source: &Source) -> Result<Content> {
        let mut notes = Vec::new();
        let (stored, cut) = if let Root::Job(job) = &source.root {
            let job = self.job(job)?;

            let found = task_and_path(&source.path)?.map(|place| job.output_at(place, &mut notes));
            let Some(OutputAt::One(output)) = found.transpose()? else {
                return Err(Error::invalid("the outputs of a task are a folder")
                    .with_hint("print a file of it: remuda cat job:JOB/TASK/stdout"));
            };
            if let (OutputContent::Packed(target), OutputKind::Link) =
                (&output.content, output.kind)
            {
                return Err(is_link(target));
            }
            let cut = cut(&output);
            (output.content, cut)
        } else {
            match self.resolve(source)? {
                Resolved::File { file, length, .. } => {
                    (OutputContent::File { file, length: length.unwrap_or(u64::MAX) }, None)
                }
                Resolved::Folder(_) => {
                    return Err(Error::invalid(format!("{:?} is a folder", source.to_string()))
                        .with_hint("list it: remuda ls SOURCE; or fetch it: remuda get SOURCE"));
                }
                Resolved::Link(target) => return Err(is_link(&target)),
            }
        };
        Ok(Content { cluster: self.clone(), stored, cut, notes })
    }
}

impl Content {
    /// Returns the length in bytes.
    pub fn length(&self) -> Result<u64> {
        match &self.stored {
            OutputContent::Packed(bytes) => Ok(bytes.len() as u64),
            OutputContent::File { file, length: u64::MAX } => {
                let mut pieces = self.cluster.client().stream(*file, 0..1);
                while pieces.next_piece()?.is_some() {}
                Ok(pieces.length().ok_or(client::ClientError::OtherAnswer)?)
            }
            OutputContent::File { length, .. } => Ok(*length),
        }
    }

    /// Returns the UUID of the file, or `None` for a small output, which is already in memory.
    #[must_use]
    pub fn file(&self) -> Option<Uuid> {
        match self.stored {
            OutputContent::Packed(_) => None,
            OutputContent::File { file, .. } => Some(file.to_uuid()),
        }
    }

    /// Returns true if a task wrote more than is kept, so that the middle is missing.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Writes the bytes of a range to `target`, in order. The range may reach beyond the end.
    pub fn read_into(&self, range: Range<u64>, target: &mut dyn Write) -> Result<()> {
        let mut write = |bytes: &[u8]| {
            target.write_all(bytes).map_err(|error| Error::cannot("write the output", &error))
        };
        let file = match &self.stored {
            OutputContent::Packed(bytes) => {
                let [start, end] =
                    [range.start, range.end].map(|it| it.min(bytes.len() as u64) as usize);
                return write(bytes.get(start..end).unwrap_or_default());
            }
            OutputContent::File { file, .. } => *file,
        };
        // Pieces arrive out of order. The client's window bounds the early ones.
        let mut early = BTreeMap::new();
        let mut at = range.start;
        let mut pieces = self.cluster.client().stream(file, range);
        while let Some(piece) = pieces.next_piece()? {
            early.insert(piece.offset, piece.content);
            while let Some(content) = early.remove(&at) {
                write(&content)?;
                at += content.len() as u64;
            }
        }
        Ok(())
    }
}
