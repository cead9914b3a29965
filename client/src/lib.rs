//! The connection to a cluster, inside every Remuda program. It is internal: programs use the crate `remuda`.
//!
//! [`logic`] contains pure state machines that find the masters, retry requests and transfer
//! blocks. The worker, the mount and the simulator drive them in their own event loops. [`Client`]
//! is the API for programs: one thread drives the same logic over real sockets. Its `begin_…`
//! methods return futures that any executor can await. [`find`] selects the cluster to connect to.
//!
//! - Files: [`Client::put_tree`] and [`Client::get_tree`] store and fetch folders, [`FileWriter`]
//!   stores a file in pieces, and [`Client::set_name`] points a name at a file or tree.
//! - Submitting: [`Client::put_input`] stores an input, and [`Client::submission`] builds the request.
//! - Controlling: [`Client::change`] holds, releases and forgets jobs. [`Client::retry`] builds a
//!   submission from the failed tasks of a job. [`Client::whole`] returns a job with its retries, a
//!   [`WholeJob`], which the methods named `…_in` read. A method that takes a UUID reads one job alone.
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
//! let found = client::find::ClusterLookup::of_process(None).find()?;
//! let client = client::Client::connect(found.addresses)?;
//! let file = client.put_bytes(b"some input".as_slice())?;
//! assert_eq!(client.get_bytes(file)?, b"some input");
//! # Ok(())
//! # }
//! ```

mod admin;
mod connection;
mod coordination;
mod error;
mod files;
mod jobs;
pub mod logic;
mod notes;
pub mod planning;
pub mod reads;
mod results;
mod reuse;

pub use crate::admin::data_check::{BlockWatcher, Depth};
pub use crate::admin::machine_checks::Checked;
pub use crate::admin::nodes::{
    MixingWorkers, NodeState, StorageState, survey, survey_recent, survey_roster,
};
pub use crate::admin::owner_usage::OwnerUsage;
pub use crate::admin::roster::{NodeProfile, Roster};
pub use crate::admin::under_replicated::{UnderReplicated, UnderReplicatedBlock};
pub use crate::connection::blocking::{
    Client, DEFAULT_TIMEOUT, MEMORY_LIMIT, Page, PendingResult, Piece, Pieces,
};
pub use crate::connection::caller::Caller;
pub use crate::connection::completion::{Closed, Pending};
pub use crate::connection::credentials;
pub use crate::connection::find;
pub use crate::connection::owner;
pub use crate::connection::owner::umask;
pub use crate::connection::private_folder;
pub use crate::connection::reply::Reply;
pub use crate::coordination::lock::Lock;
pub use crate::error::ClientError;
pub use crate::files::block_source::BlockSource;
pub use crate::files::extent::Extent;
pub use crate::files::file_watch::FileWatch;
pub use crate::files::known_files::ReadFiles;
pub use crate::files::local::{FileProgress, Stored, too_few_nodes};
pub use crate::files::modes::requested_mode;
pub use crate::files::named_files;
pub use crate::files::names::Named;
pub use crate::files::partial::Partial;
pub use crate::files::partial::{abandon_downloads, remove_leftovers};
pub use crate::files::protection::LiveStamp;
pub use crate::files::referred::ReferencedBlocks;
pub use crate::files::source::local_id;
pub use crate::files::splice::StoredFile;
pub use crate::files::tree::{
    FolderOptions, Links, Resolved, RowFile, Times, TreeEdit, TreeProgress,
};
pub use crate::files::writer::FileWriter;
pub use crate::jobs::awaited::Awaited;
pub use crate::jobs::explain::TaskExplanation;
pub use crate::jobs::line_index::LineIndex;
pub use crate::jobs::live::{
    Activities, Attempt, FollowEvent, JobLogs, TaskEnded, TaskFollow, WorkerPlace, Workers,
};
pub use crate::jobs::outline::Outline;
pub use crate::jobs::pages::{Pages, TaskPlans};
pub use crate::jobs::retry::{Retried, RetryDraft, note_of_earlier_files};
pub use crate::jobs::submission::{InputFrom, StoredInputs, new_job_id, of_pointer};
pub use crate::jobs::task_list::{JobTasks, TaskList};
pub use crate::jobs::watch::{Interest, JobRetention, JobUpdate, Watch};
pub use crate::jobs::whole::attempts::StoredAttempt;
pub use crate::jobs::whole::old_workers::Doubt;
pub use crate::logic::check::space::{SpaceTallies, SpaceTally};
pub use crate::logic::lock::{LockMode, LockStatus};
pub use crate::logic::whole::{Part, Portion, WholeJob};
pub use crate::notes::{CATALOGUE, CatalogueEntry, Code, RunReason, write_notice};
pub use crate::notes::{NoteKind, Notes};
pub use crate::results::accounting::Accounting;
pub use crate::results::arrivals::{Arrival, Results};
pub use crate::results::output_paths::{OutputAt, at as output_at, output_path, owned_output};
pub use crate::results::outputs::{
    CutStreams, Outputs, ResultReader, ResultTree, Selection, TaskFiles, content_id, output_length,
};
pub use crate::results::sections::{JobSection, Sections};
pub use crate::results::step_results::{OutputMatch, StepResult, with_padded_numbers};
pub use crate::reuse::checkpoint_version;
pub use crate::reuse::is_fresh_run;
pub use crate::reuse::{CopiedResults, StepJob};
pub use crate::reuse::{Defect, ResultCheck, Reuse, ReusePlan, ReuseUnit, Series, SeriesEntry};
pub use crate::reuse::{EarlierCalls, EarlierJobs, ReuseBy, ReusedCalls};
