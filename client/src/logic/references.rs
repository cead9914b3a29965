//! Finds the blocks of one stored file, and the files that it names.
//!
//! A block that cannot be read hides the files that it names. The visitor learns of each such block,
//! and must not take the rest for all that is needed.

use std::ops::Range;
use std::sync::Arc;

use proto::description::{JobDescription, NamedFile};
use proto::digest::verify;
use proto::ids::{BlockId, FileId, JobId};
use proto::keepers::SegmentUse;
use proto::limits::{BLOCK_BYTES, DESCRIPTION_FILE_BYTES, SEGMENT_INDEX_BYTES, TREE_BYTES};
use proto::manifest::Manifest;
use proto::segment::{ENTRY_BYTES, OutputEntry, SegmentSection, TAIL_BYTES, read_index, read_tail};
use proto::status::{BlockKind, OutputKind, RootKind};
use proto::tree::{Folder, Node};
use proto::wire::items_of;

use super::transfer::SourceBlock;

/// The number of output entries that are read from a segment at once (2 MiB).
const OUTPUTS: u64 = 1 << 15;

/// The number of manifests and small trees that are fetched at once. One by one, each would wait for a seek.
pub(super) const FILES_AHEAD: usize = 64;

/// The largest tree or description that is fetched early.
const EARLY_BYTES: u64 = 256 << 10;

pub(crate) trait Visitor {
    type Error;

    /// Returns the verified bytes of a block of either kind, or `None` if they cannot be had.
    fn read(&mut self, block: BlockId) -> Result<Option<Arc<Vec<u8>>>, Self::Error>;

    /// Announces blocks that will all be read soon.
    fn read_ahead(&mut self, _blocks: Vec<BlockId>) {}

    /// Takes a block that is needed.
    fn need(&mut self, block: SourceBlock) -> Result<(), Self::Error>;

    /// Takes a file to visit later. Trees may be nested to any depth, so a visit must not recurse.
    fn defer(&mut self, file: NamedFile);

    /// Takes a file whose bytes are not of the kind that its reference says.
    fn reject(&mut self, file: FileId) -> Result<(), Self::Error>;
}

/// The reason why the visit of a file ends early.
enum Stop<E> {
    Unread,
    Malformed,
    Failed(E),
}

impl<E> From<E> for Stop<E> {
    fn from(error: E) -> Stop<E> {
        Stop::Failed(error)
    }
}

type Step<T, V> = Result<T, Stop<<V as Visitor>::Error>>;

/// Visits a file. For a segment, that includes the outputs of all jobs and attempts.
pub(crate) fn visit<V: Visitor>(visitor: &mut V, named: NamedFile) -> Result<(), V::Error> {
    let step = look_into(visitor, named);
    finish(visitor, named.file, step)
}

/// Visits those outputs in a segment that one job needs. Other jobs may share the segment itself.
pub(crate) fn visit_outputs<V: Visitor>(
    visitor: &mut V,
    segment: FileId,
    wanted: (JobId, &SegmentUse),
) -> Result<(), V::Error> {
    visitor.defer(NamedFile { file: segment, kind: RootKind::File, length: 0 });
    let step = Opened::open(visitor, segment).and_then(|mut it| it.outputs(visitor, Some(wanted)));
    finish(visitor, segment, step)
}

fn finish<V: Visitor>(visitor: &mut V, file: FileId, step: Step<(), V>) -> Result<(), V::Error> {
    match step {
        Ok(()) | Err(Stop::Unread) => Ok(()),
        Err(Stop::Malformed) => visitor.reject(file),
        Err(Stop::Failed(error)) => Err(error),
    }
}

fn look_into<V: Visitor>(visitor: &mut V, named: NamedFile) -> Step<(), V> {
    let NamedFile { file, kind, length } = named;
    if kind == RootKind::File && (1..=BLOCK_BYTES as u64).contains(&length) {
        return Ok(visitor.need(content(BlockId(file.0), length))?);
    }
    let opened = Opened::open(visitor, file);
    visitor.need(opened.as_ref().map_or(content(BlockId(file.0), 0), |it| it.head))?;
    let mut opened = opened?;
    for (block, length) in (0..).map_while(|at| opened.manifest.as_ref()?.block(at)) {
        visitor.need(content(block, length as u64))?;
    }
    let whole = 0..opened.length();
    match kind {
        RootKind::File => {}
        RootKind::Tree => {
            let folder = Folder::decode(&opened.read(visitor, whole, TREE_BYTES)?);
            let mut large = Vec::new();
            visit_folder(visitor, &folder.map_err(|_| Stop::Malformed)?, &mut large)?;
            visit_large(visitor, &large)?;
        }
        RootKind::Segment => opened.outputs(visitor, None)?,
        RootKind::Description => {
            let bytes = opened.read(visitor, whole, DESCRIPTION_FILE_BYTES)?;
            let description = JobDescription::decode_file(&bytes).map_err(|_| Stop::Malformed)?;
            description.files().into_iter().for_each(|file| visitor.defer(file));
        }
    }
    Ok(())
}

pub(super) fn content(block: BlockId, length: u64) -> SourceBlock {
    SourceBlock { block, kind: BlockKind::Content, length }
}

/// Returns the first blocks that visits of these files will read, except for large ones.
pub(super) fn first_reads<'a>(files: impl Iterator<Item = &'a NamedFile>) -> Vec<BlockId> {
    let is_small_read = |named: &&NamedFile| {
        let has_manifest = named.length > BLOCK_BYTES as u64;
        has_manifest || (named.kind != RootKind::File && (1..=EARLY_BYTES).contains(&named.length))
    };
    files.filter(is_small_read).map(|named| BlockId(named.file.0)).collect()
}

/// Visits a plain file of one block, which needs no read. Adds a larger one to `large`.
fn visit_plain<V: Visitor>(
    visitor: &mut V,
    file: FileId,
    length: u64,
    large: &mut Vec<NamedFile>,
) -> Result<(), V::Error> {
    if length <= BLOCK_BYTES as u64 {
        return visitor.need(content(BlockId(file.0), length));
    }
    large.push(NamedFile { file, kind: RootKind::File, length });
    Ok(())
}

/// Visits plain files whose manifests must be read.
fn visit_large<V: Visitor>(visitor: &mut V, large: &[NamedFile]) -> Result<(), V::Error> {
    for files in large.chunks(FILES_AHEAD) {
        visitor.read_ahead(first_reads(files.iter()));
        files.iter().try_for_each(|file| visit(visitor, *file))?;
    }
    Ok(())
}

fn visit_folder<V: Visitor>(
    visitor: &mut V,
    folder: &Folder,
    large: &mut Vec<NamedFile>,
) -> Result<(), V::Error> {
    for entry in folder.entries() {
        match entry.node {
            Node::File { file, length } => visit_plain(visitor, file, length, large)?,
            Node::Tree { tree, length } => {
                visitor.defer(NamedFile { file: tree, kind: RootKind::Tree, length });
            }
            Node::Folder(ref folder) => visit_folder(visitor, folder, large)?,
            Node::Link { .. } => {}
        }
    }
    Ok(())
}

/// A file whose first block, or manifest, was read.
struct Opened {
    head: SourceBlock,
    manifest: Option<Manifest>,
    /// The block that was read last.
    last: (BlockId, Arc<Vec<u8>>),
}

impl Opened {
    fn open<V: Visitor>(visitor: &mut V, file: FileId) -> Step<Opened, V> {
        let block = BlockId(file.0);
        let bytes = visitor.read(block)?.ok_or(Stop::Unread)?;
        // A user's file may hold the bytes of a manifest. Only the digest tells the kind.
        let is_manifest = bytes.starts_with(&proto::manifest::MAGIC[..7])
            && verify(BlockKind::Manifest, block, &bytes).is_ok();
        let manifest = is_manifest.then(|| Manifest::decode(&bytes)).transpose();
        let kind = if is_manifest { BlockKind::Manifest } else { BlockKind::Content };
        let head = SourceBlock { block, kind, length: bytes.len() as u64 };
        Ok(Opened { head, manifest: manifest.map_err(|_| Stop::Malformed)?, last: (block, bytes) })
    }

    fn length(&self) -> u64 {
        self.manifest.as_ref().map_or(self.head.length, Manifest::length)
    }

    fn read<V: Visitor>(
        &mut self,
        visitor: &mut V,
        range: Range<u64>,
        limit: usize,
    ) -> Step<Vec<u8>, V> {
        let wanted = range.end.saturating_sub(range.start) as usize;
        if wanted > limit || range.end > self.length() {
            return Err(Stop::Malformed);
        }
        let mut bytes = Vec::with_capacity(wanted);
        while bytes.len() < wanted {
            let at = range.start as usize + bytes.len();
            let listed = self.manifest.as_ref().and_then(|it| it.block(at / BLOCK_BYTES));
            if let Some((block, _)) = listed.filter(|(block, _)| *block != self.last.0) {
                self.last = (block, visitor.read(block)?.ok_or(Stop::Unread)?);
            }
            let rest = self.last.1.get(at % BLOCK_BYTES..).filter(|rest| !rest.is_empty());
            let rest = rest.ok_or(Stop::Malformed)?;
            bytes.extend_from_slice(&rest[..rest.len().min(wanted - bytes.len())]);
        }
        Ok(bytes)
    }

    /// Visits the outputs of a segment that are files of their own.
    fn outputs<V: Visitor>(
        &mut self,
        visitor: &mut V,
        wanted: Option<(JobId, &SegmentUse)>,
    ) -> Step<(), V> {
        let length = self.length();
        let tail =
            self.read(visitor, length.saturating_sub(TAIL_BYTES as u64)..length, TAIL_BYTES)?;
        let place = read_tail(&tail, length).map_err(|_| Stop::Malformed)?;
        let index = self.read(visitor, place.clone(), SEGMENT_INDEX_BYTES)?;
        for section in read_index(&index, place.start).map_err(|_| Stop::Malformed)? {
            if wanted.is_none_or(|(job, _)| job == section.job_uuid.into()) {
                match self.section(visitor, section, wanted.map(|it| it.1)) {
                    // The other sections can still be read, so their files are needed.
                    Err(Stop::Unread) => {}
                    step => step?,
                }
            }
        }
        Ok(())
    }

    fn section<V: Visitor>(
        &mut self,
        visitor: &mut V,
        section: &SegmentSection,
        wanted: Option<&SegmentUse>,
    ) -> Step<(), V> {
        section.bytes().ok_or(Stop::Malformed)?;
        let begin = section.offset + section.entry_count * ENTRY_BYTES as u64;
        let place =
            |at: u64| begin + at.min(section.output_count) * size_of::<OutputEntry>() as u64;
        for first in (0..section.output_count).step_by(OUTPUTS as usize) {
            let bytes = self.read(visitor, place(first)..place(first + OUTPUTS), BLOCK_BYTES)?;
            let mut large = Vec::new();
            for output in items_of::<OutputEntry>(&bytes).ok_or(Stop::Malformed)? {
                let file = FileId::from(output.file_uuid);
                let length = output.content_length;
                if file.is_nil() || wanted.is_some_and(|it| !is_used(it, output)) {
                    continue;
                } else if output.kind == OutputKind::Folder.to_wire() {
                    visitor.defer(NamedFile { file, kind: RootKind::Tree, length });
                } else {
                    visit_plain(visitor, file, length, &mut large)?;
                }
            }
            visit_large(visitor, &large)?;
        }
        Ok(())
    }
}

fn is_used(wanted: &SegmentUse, output: &OutputEntry) -> bool {
    let task = output.task_index;
    let kind = OutputKind::from_wire(output.kind);
    match wanted {
        SegmentUse::Outcomes(ranges) => ranges
            .get(ranges.partition_point(|range| range.end <= task))
            .is_some_and(|it| it.contains(&task)),
        SegmentUse::Streams(range) => {
            range.contains(&task) && matches!(kind, Some(OutputKind::Stdout | OutputKind::Stderr))
        }
    }
}
