//! All limits of the protocol, with compile-time checks of the relations between them.

/// The size of a block in bytes. Blocks are the unit of placement and verification.
pub const BLOCK_BYTES: usize = 4 << 20;

/// The largest accepted frame, and ZeroMQ's MAXMSGSIZE on every socket. It fits a whole file of
/// [`WHOLE_FILE_BYTES`] plus the record's fixed part.
pub const FRAME_BYTES: usize = 64 << 20;

/// The length from which a reader confirms a block's arrival with `block_receipt`.
pub const RECEIPTED_BYTES: u64 = 256 << 10;

/// The largest file that a `file_request` can fetch.
pub const WHOLE_FILE_BYTES: usize = 32 << 20;

/// The limit on the fixed part of a record. The largest existing one is below 300 bytes; the rest
/// is room to grow.
pub const FIXED_PART_BYTES: usize = 4096;

/// Small records are packed into frames up to this size. In measurements over loopback, larger
/// frames gained nothing.
pub const PACKED_FRAME_BYTES: usize = 64 << 10;

/// The longest job description that is sent inline in messages and log entries. A longer one is
/// stored as a file.
pub const DESCRIPTION_BYTES: usize = 4096;

/// The longest `job_submit` record. The whole record is copied into the log and into every
/// dispatch. It has room for a description, a script of a few screens and [`INPUTS_PER_JOB`]
/// inputs.
pub const JOB_RECORD_BYTES: usize = 32 << 10;

/// The longest argument or `NAME=value` pair of a task. Linux allows 128 KiB including the
/// terminating NUL.
pub const ARGUMENT_BYTES: usize = (128 << 10) - 1;

/// The longest query to a master, which keeps the query in memory while it is pending. It fits two
/// keys and a fixed part.
pub const QUESTION_BYTES: usize = 2 * JOB_RECORD_BYTES + FIXED_PART_BYTES;

/// The maximum number of tasks in a job.
pub const TASKS_PER_JOB: u64 = 1 << 32;

/// The maximum number of inputs of a job. More files must go into a tree.
pub const INPUTS_PER_JOB: usize = 1024;

/// The maximum number of jobs that one job may wait for. Their UUIDs must fit into its description.
pub const AWAITED_JOBS: usize = 128;

/// The maximum number of open jobs of one planner.
pub const PLANNED_JOBS: usize = 1_000;

/// The maximum number of registers that a job may list for locality. Their addresses are sent with
/// each dispatch.
pub const REGISTERS_PER_JOB: usize = 64;

/// The maximum number of named resources of a worker, including its GPUs.
pub const RESOURCES_PER_WORKER: usize = 16;

/// The largest question and answer that the leader relays.
pub const RELAY_QUESTION_BYTES: usize = 8 << 10;
pub const RELAY_ANSWER_BYTES: usize = 32 << 10;

/// How long the leader holds a request to its relay.
pub const RELAY_HOLD: crate::time::Duration = crate::time::Duration::from_secs(2);

/// The number of requests that a client may have in flight, announced in `hello_reply`.
pub const CLIENT_WINDOW: u32 = 64;

/// Longest name of a file or tree, and of a job, in bytes.
pub const NAME_BYTES: usize = 255;

/// Longest text of an error reply in bytes. Longer texts are truncated.
pub const ERROR_TEXT_BYTES: usize = 1024;

/// The maximum number of blocks in a file: as many as fit in a manifest (a 24-byte header and 32
/// bytes per block).
pub const BLOCKS_PER_FILE: usize = (WHOLE_FILE_BYTES - 24) / 32;

/// Largest file: just under 4 TiB, so that its manifest can be fetched as a whole.
pub const FILE_BYTES: u64 = BLOCKS_PER_FILE as u64 * BLOCK_BYTES as u64;

/// The largest tree file, including its inline folders: an estimated four million entries. A folder
/// with a larger encoding is refused.
pub const TREE_BYTES: usize = 256 << 20;

/// A subfolder with a longer encoding becomes a separate tree file. 1 MiB holds an estimated 15,000
/// to 25,000 entries, so 100,000 files take a handful of requests.
pub const INLINE_FOLDER_BYTES: usize = 1 << 20;

/// The maximum nesting depth of folders, including the outermost one. Linux limits paths to 4,096
/// bytes.
pub const TREE_DEPTH: usize = 256;

/// The longest target of a symbolic link in bytes. Linux and EROFS allow no more.
pub const LINK_TARGET_BYTES: usize = 4095;

/// The number of bytes kept of a stream that is cut: half from the start and half from the end.
pub const STREAM_BYTES: u64 = 16 << 20;

/// The free space that a worker needs to start a task: room for two streams that are cut.
pub const TASK_START_BYTES: u64 = 2 * STREAM_BYTES;

/// The free space at which a worker whose disk was full takes tasks again. With less, the first one would fill it.
pub const TASK_RESTART_BYTES: u64 = 2 * TASK_START_BYTES;

/// The largest task output that is packed into a segment. A larger one is stored as a separate
/// file.
pub const PACKED_OUTPUT_BYTES: usize = 64 << 10;

/// The maximum number of bytes that one task's outputs take in a segment, including names and
/// entries. Outputs beyond this are stored as separate files.
pub const PACKED_TASK_BYTES: usize = 1 << 20;

/// The number of rounds of garbage collection after which a stamp protects nothing.
pub const STAMP_ROUNDS: u64 = 2;

/// The maximum number of files, links and empty folders that a segment lists for one task. More are
/// stored as a tree.
pub const OUTPUTS_PER_TASK: usize = 4096;

/// The largest segment that a worker writes: one block.
pub const SEGMENT_BYTES: usize = BLOCK_BYTES;

/// The largest segment that a merge produces.
pub const MERGED_SEGMENT_BYTES: u64 = 1 << 30;

/// The target size of a section in a merged segment. A reader fetches one section to get one task,
/// and the writer keeps one section in memory. A task's outputs are never split, so a section may
/// exceed this size by [`PACKED_TASK_BYTES`].
pub const MERGED_SECTION_BYTES: usize = 1 << 20;

/// The longest index of a segment. The index of a thousand full sections is estimated at under 100
/// KiB.
pub const SEGMENT_INDEX_BYTES: usize = 4 << 20;

/// The maximum number of bytes of a running task's output in one `output_chunk`.
pub const OUTPUT_CHUNK_BYTES: usize = 64 << 10;

/// Longest text of a task's progress in bytes. Longer texts are truncated.
pub const PROGRESS_TEXT_BYTES: usize = 200;

/// The largest job description, which is stored as a file of one block.
pub const DESCRIPTION_FILE_BYTES: usize = BLOCK_BYTES;

/// The maximum number of storage nodes in the ring.
pub const RING_MEMBERS: usize = 4096;

/// The maximum number of ring versions that are not drained. Further ring changes must wait.
pub const RING_VERSIONS: usize = 16;

/// The maximum number of replicas that a file or name may ask for.
pub const REPLICAS: usize = 5;

/// The maximum number of blocks in one `block_offer` or `block_query`.
pub const BLOCKS_PER_QUERY: usize = 1 << 16;

/// The maximum number of pages in a live set, enough for about 2 x 10^9 blocks.
pub const LIVE_SET_PAGES: usize = 4096;

/// Longest value of a register.
pub const REGISTER_VALUE_BYTES: usize = 64 << 10;

/// The number of register shards. Registers are assigned to shards by address, and each shard moves
/// independently when the ring changes. A ring with fewer partitions has one shard per partition.
pub const REGISTER_PARTITIONS: u32 = 256;

/// A page of registers ends after this many bytes of entries and values.
pub const REGISTER_PAGE_BYTES: usize = 1 << 20;

/// The maximum number of register replicas on one node. It bounds the node's memory use.
pub const REGISTERS_PER_NODE: usize = 1 << 20;

/// The maximum total size of the register values on one node, which also keeps them in memory.
pub const REGISTER_BYTES_PER_NODE: usize = 512 << 20;

const _: () = assert!(INLINE_FOLDER_BYTES < TREE_BYTES);
const _: () = assert!(REGISTER_PAGE_BYTES + 2 * REGISTER_VALUE_BYTES < FRAME_BYTES);
const _: () = assert!(TREE_BYTES as u64 <= FILE_BYTES);
const _: () = assert!(DESCRIPTION_BYTES < DESCRIPTION_FILE_BYTES);
const _: () = assert!(WHOLE_FILE_BYTES + FIXED_PART_BYTES < FRAME_BYTES);
const _: () = assert!(BLOCK_BYTES + FIXED_PART_BYTES < FRAME_BYTES);
const _: () = assert!(PACKED_FRAME_BYTES < FRAME_BYTES);
const _: () = assert!(DESCRIPTION_BYTES + 16 * INPUTS_PER_JOB < JOB_RECORD_BYTES);
// A task's share of a segment must hold its output names in addition to a packed output.
const _: () = assert!(PACKED_OUTPUT_BYTES < PACKED_TASK_BYTES);
const _: () = assert!(2 * PACKED_TASK_BYTES < SEGMENT_BYTES);
const _: () = assert!(MERGED_SECTION_BYTES + 2 * PACKED_TASK_BYTES <= SEGMENT_BYTES);
const _: () = assert!(MERGED_SEGMENT_BYTES <= FILE_BYTES);
const _: () = assert!(JOB_RECORD_BYTES < PACKED_FRAME_BYTES);
const _: () = assert!(WHOLE_FILE_BYTES.is_multiple_of(BLOCK_BYTES));
