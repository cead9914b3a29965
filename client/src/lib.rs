//! The client inside every Remuda program. New Rust programs should use the crate `remuda`, which
//! stands in front of this one.
//!
//! [`logic`] contains pure state machines that find the masters, retry requests and transfer
//! blocks. The worker, the mount and the simulator drive them in their own event loops. [`Client`]
//! is the API for programs: one thread drives the same logic over real sockets. Its `begin_…`
//! methods return futures that any executor can await. [`find`] selects the cluster to connect to.
//!
//! - Files: [`Client::put_tree`] and [`Client::get_tree`] store and fetch folders, [`FileWriter`]
//!   stores a file in pieces, and [`Client::set_name`] points a name at a file or tree.
//! - Submitting: [`Draft`] is a job with local program and inputs, and [`Extras`] adds tables,
//!   limits and dependencies. [`Client::upload`] turns a draft into a submission.
//! - Controlling: [`Client::change`] holds, releases and forgets jobs. [`Client::retry`] builds a
//!   submission from the failed tasks of a job. [`Client::whole`] returns a job with its retries, a
//!   [`Lineage`], which the methods named `…_in` read. A method that takes a UUID reads one job alone.
//! - Results: [`Client::outputs`] reads task outputs, [`Results`] reads them as tasks end, and
//!   [`Client::accounting`] reads resource use.
//! - Monitoring: [`Client::watch`] waits for changes of many jobs, [`Client::workers`] reports
//!   running tasks, and [`Client::follow_task`] streams the output of a running task.
//! - Diagnosis: [`Client::explain`] queries every tier for the reasons of a task's state.
//!   [`survey`] and [`Client::storage`] query nodes directly for their status.
//! - Machines: [`Client::roster`] lists the nodes with their names, [`Client::set_drain`] drains a
//!   worker, and [`Client::check_nodes`] lets nodes check their machines.
//! - Shared memory: [`Client::register_read`] and [`Client::register_write`] access registers.
//! - Closed clusters: [`credentials`] finds the key, and [`Client::owners`] lists shares and use.
//! - Other requests: [`Client::ask`] sends any request of the catalogue.
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let found = client::find::Surroundings::of_process(None).find()?;
//! let client = client::Client::connect(found.addresses)?;
//! let file = client.put_bytes(b"some input".as_slice())?;
//! assert_eq!(client.get_bytes(file)?, b"some input");
//!
//! let program = client::DraftProgram::Installed(b"hostname".to_vec());
//! let work = client::Work::Command { program, arguments: Vec::new() };
//! let draft = client::Draft::new(work).check()?;
//! let job = client::new_job_id()?;
//! client.submit(client.upload(draft, job, &mut |_| {})?)?;
//! client.wait(client::logic::jobs::JobSelector::Id(job))?;
//! for output in client.task_outputs(job, proto::ids::TaskIndex(0))? {
//!     println!("{}", String::from_utf8_lossy(&client.read_output(&output)?));
//! }
//! # Ok(())
//! # }
//! ```

mod accounting;
mod awaited;
mod blocking;
mod caller;
mod census;
mod checkpoints;
mod checks;
mod checkup;
mod completion;
pub mod credentials;
mod demand;
mod direct;
mod error;
mod explain;
mod file_watch;
pub mod find;
#[doc(hidden)]
pub mod internal;
mod known_files;
mod lacking;
mod live;
mod local;
mod local_blocks;
mod lock;
pub mod logic;
pub(crate) mod modes;
mod named_files;
mod names;
mod nodes;
mod notes;
mod output_paths;
mod outputs;
pub mod owner;
mod owner_usage;
mod partial;
#[doc(hidden)]
pub mod private_folder;
mod protection;
mod referred;
mod registers;
mod rehearsal;
mod reply;
mod results;
mod retry;
mod reuse;
mod ring;
mod roster;
mod secrets;
mod sections;
mod segment_map;
mod service;
mod source;
mod splice;
mod summaries;
mod tree;
mod upload;
mod watch;
mod whole;
mod writer;

pub use crate::accounting::Accounting;
pub use crate::awaited::Awaited;
pub use crate::blocking::{
    Client, DEFAULT_TIMEOUT, MEMORY_LIMIT, Page, PendingResult, Piece, Pieces,
};
pub use crate::checks::Checked;
pub use crate::checkup::{BlockWatcher, Depth};
pub use crate::completion::{Closed, Pending};
pub use crate::error::ClientError;
pub use crate::explain::TaskExplanation;
pub use crate::lacking::{UnderReplicated, UnderReplicatedBlock};
pub use crate::live::{
    Activities, Attempt, FollowEvent, JobLogs, TaskEnded, TaskFollow, WorkerPlace, Workers,
};
pub use crate::local::{FileProgress, Stored, too_few_nodes};
pub use crate::lock::Lock;
pub use crate::logic::lock::{LockMode, LockStatus};
pub use crate::logic::whole::{Lineage, Part, Portion};
pub use crate::named_files::program_in_place;
pub use crate::names::Named;
pub use crate::nodes::{NodeState, StorageState, survey, survey_recent, survey_roster};
pub use crate::notes::{NoteKind, Notes};
pub use crate::output_paths::{OutputAt, at as output_at, output_path, owned_output};
pub use crate::outputs::{
    CutStreams, Outputs, ResultReader, ResultTree, Selection, content_id, output_length,
};
pub use crate::owner_usage::OwnerUsage;
pub use crate::partial::{abandon_downloads, remove_leftovers};
pub use crate::referred::ReferencedBlocks;
pub use crate::reply::Reply;
pub use crate::results::{Arrival, Results};
pub use crate::retry::{Retried, RetryDraft};
pub use crate::reuse::checkpoint_version;
pub use crate::reuse::{EarlierCalls, EarlierJobs, ReuseBy, ReusedCalls};
pub use crate::roster::{NodeProfile, Roster};
pub use crate::sections::{JobSection, Sections};
pub use crate::source::local_id;
pub use crate::splice::StoredFile;
pub use crate::tree::{FolderOptions, Links, Resolved, RowFile, Times, TreeEdit, TreeProgress};
pub use crate::upload::{
    CheckedDraft, Draft, DraftError, DraftInput, DraftProgram, Extent, Extras, InputFrom, JobTasks,
    LinesFrom, Repair, Survey, TaskList, Tasks, Work, check_program, check_script, new_job_id,
};
pub use crate::watch::{Interest, JobRetention, JobUpdate, Watch};
#[doc(hidden)]
pub use crate::whole::old_workers::Doubt;
pub use crate::writer::FileWriter;

/// The name of [`PendingResult`] in release 0.1.0.
pub use self::PendingResult as Begun;

/// The name of [`TaskExplanation`] in release 0.1.0.
pub use self::TaskExplanation as Explained;

/// The name of [`ReferencedBlocks`] in release 0.1.0.
pub use self::ReferencedBlocks as Referred;

/// The name of [`UnderReplicated`] in release 0.1.0.
pub use self::UnderReplicated as Lacking;

/// The name of [`UnderReplicatedBlock`] in release 0.1.0.
pub use self::UnderReplicatedBlock as LackingBlock;

/// The name of [`DEFAULT_TIMEOUT`] in release 0.1.0.
pub use self::DEFAULT_TIMEOUT as PATIENCE;
