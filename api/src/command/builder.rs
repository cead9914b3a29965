//! Collects the settings of a job. Mistakes are kept until the job is checked.

use std::ffi::{OsStr, OsString};
use std::ops::{Bound, Range, RangeBounds};
use std::path::PathBuf;
use std::time::Duration;

use client::LinesFrom;
use proto::description::{After, Noop, TRANSFER_ENTRY};
use proto::ids::JobId;
use uuid::Uuid;

use super::input::Input;
use crate::error::Error;
use crate::limits::Limits;
use crate::source::Source;

/// The description of a job, in the manner of [`std::process::Command`].
///
/// ```
/// use std::time::Duration;
///
/// let mut command = remuda::Command::new("./align.sh");
/// command
///     .arg("{line}")
///     .each_line("samples.txt")
///     .input("genome", remuda::Source::name("genome"))
///     .output("*.bam")
///     .cpus(4.0)
///     .time_limit(Duration::from_secs(3_600));
/// ```
///
/// Each task starts in an empty folder on a worker. It finds its inputs under `$REMUDA_INPUTS`. The
/// cluster keeps what it prints, the files that it writes to `$REMUDA_OUTPUTS`, and those that match
/// [`Command::output`]. A task may run more than once if a machine fails; one outcome counts.
///
/// In arguments and in the path of an input, `{index}` stands for the task's number, `{line}` for
/// its line, and `{COLUMN}` for its field of the table. Inside shell code, use `"$REMUDA_INDEX"` and
/// `"$REMUDA_LINE"`, so that a line is never read as code.
///
/// No method fails. [`Cluster::submit`](crate::Cluster::submit) or [`Command::check`] reports the
/// first mistake.
#[derive(Clone, Debug, Default)]
pub struct Command {
    pub(super) program: Program,
    pub(super) script_name: String,
    pub(super) arguments: Vec<OsString>,
    pub(super) uploads_program: bool,
    pub(super) variables: Vec<(String, OsString)>,
    pub(super) secrets: Vec<String>,
    pub(super) has_access: bool,
    pub(super) image: Option<Input>,
    pub(super) conda: Option<Input>,
    pub(super) is_transfer: bool,
    pub(super) tasks: Tasks,
    pub(super) step: Option<u64>,
    pub(super) chosen: Option<Vec<Range<u64>>>,
    pub(super) inputs: Vec<(String, Input)>,
    pub(super) stdin: Option<Input>,
    pub(super) outputs: Vec<String>,
    pub(super) keeps_only_changed: bool,
    pub(super) start: Start,
    pub(super) after: Vec<After>,
    /// The jobs whose outputs may be read although not all their tasks are done.
    pub(super) partly_read: Vec<JobId>,
    pub(super) limits: Limits,
    pub(super) name: String,
    pub(super) identity: Identity,
    pub(super) priority: Option<i32>,
    pub(super) is_held: bool,
    pub(super) max_fails: Option<u64>,
    pub(super) max_crashes: Option<u32>,
    pub(super) replica_count: u8,
    pub(super) registers: Vec<u64>,
    pub(super) keeps_links: bool,
    pub(super) keeps_scratch: bool,
    pub(super) has_writable_inputs: bool,
    pub(super) mistake: Option<Error>,
}

#[derive(Clone, Debug, Default)]
pub(super) enum Program {
    #[default]
    Missing,
    Path(PathBuf),
    Script(Vec<u8>),
    Noop(Noop),
}

#[derive(Clone, Debug, Default)]
pub(super) enum Tasks {
    #[default]
    One,
    Array {
        first: u64,
        last: u64,
    },
    Lines(LinesFrom),
    Table(LinesFrom),
}

/// The folder in which tasks start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Start {
    #[default]
    Scratch,
    CopyOf(PathBuf),
    InPlace,
}

/// The way in which a job gets its UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Identity {
    #[default]
    Random,
    Given(JobId),
    OfContent,
}

/// # The program
impl Command {
    /// Describes a job of one task that runs `program`.
    ///
    /// A relative path with a slash, such as `./run.sh`, is uploaded from this machine. A bare name
    /// or an absolute path must exist on the workers.
    pub fn new(program: impl AsRef<OsStr>) -> Command {
        Command { program: Program::Path(program.as_ref().into()), ..Command::default() }
    }

    /// Describes a job that runs a script, which begins with `#!`. Its text is never changed.
    pub fn script(text: impl Into<Vec<u8>>) -> Command {
        Command { program: Program::Script(text.into()), ..Command::default() }
    }

    /// Sets the name under which reports and pages show the script.
    pub fn script_name(&mut self, name: impl Into<String>) -> &mut Command {
        self.script_name = name.into();
        self
    }

    /// Describes a job for benchmarks, whose tasks do nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn noop(noop: Noop) -> Command {
        Command { program: Program::Noop(noop), ..Command::default() }
    }

    /// Adds an argument.
    pub fn arg(&mut self, argument: impl AsRef<OsStr>) -> &mut Command {
        self.args([argument])
    }

    /// Adds arguments.
    pub fn args(&mut self, arguments: impl IntoIterator<Item: AsRef<OsStr>>) -> &mut Command {
        self.arguments.extend(arguments.into_iter().map(|it| it.as_ref().to_owned()));
        self
    }

    /// Sets a variable for the tasks. They inherit none from this process.
    pub fn env(&mut self, name: impl Into<String>, value: impl AsRef<OsStr>) -> &mut Command {
        let name = name.into();
        self.variables.retain(|(known, _)| *known != name);
        self.variables.push((name, value.as_ref().to_owned()));
        self
    }

    /// Gives tasks one of your secrets as a variable of that name. The job holds only the name.
    pub fn secret(&mut self, name: impl Into<String>) -> &mut Command {
        self.secrets.push(name.into());
        self
    }

    /// Lets tasks use a closed cluster in your name, but never as an admin.
    pub fn access(&mut self, has_access: bool) -> &mut Command {
        self.has_access = has_access;
        self
    }

    /// Runs tasks in a stored container image. `remuda put --image` stores one.
    pub fn image(&mut self, image: Source) -> &mut Command {
        self.image = Some(image.into());
        self
    }

    /// Runs tasks in a stored conda environment. `remuda put --conda` stores one.
    pub fn conda(&mut self, environment: Source) -> &mut Command {
        self.conda = Some(environment.into());
        self
    }

    /// Creates a job for package `transfer`.
    #[doc(hidden)]
    #[must_use]
    pub fn transfer(secret: Option<&str>) -> Command {
        let mut command = Command { is_transfer: true, ..Command::new("remuda") };
        secret.into_iter().fold(command.arg(TRANSFER_ENTRY).args(secret), Command::secret);
        command
    }

    /// Uploads the program also if it is a bare name or an absolute path.
    pub fn upload_program(&mut self, uploads: bool) -> &mut Command {
        self.uploads_program = uploads;
        self
    }
}

/// # The tasks
///
/// Of the methods that choose between an array, lines and a table, the last call counts.
impl Command {
    /// Runs one task for each number of a range, such as `0..100` or `1..=100`.
    pub fn array(&mut self, numbers: impl RangeBounds<u64>) -> &mut Command {
        let first = match numbers.start_bound() {
            Bound::Included(first) => Some(*first),
            Bound::Excluded(before) => before.checked_add(1),
            Bound::Unbounded => Some(0),
        };
        let last = match numbers.end_bound() {
            Bound::Included(last) => Some(*last),
            Bound::Excluded(end) => end.checked_sub(1),
            Bound::Unbounded => None,
        };
        let Some((first, last)) = first.zip(last).filter(|(first, last)| first <= last) else {
            return self.refuse("the array is empty or has no end");
        };
        self.tasks = Tasks::Array { first, last };
        self
    }

    /// Takes only each `step`th number of the array.
    pub fn step(&mut self, step: u64) -> &mut Command {
        self.step = Some(step);
        self
    }

    /// Runs one task for each item, which it gets unchanged as `{line}` and `$REMUDA_LINE`.
    pub fn lines(&mut self, items: impl IntoIterator<Item: AsRef<OsStr>>) -> &mut Command {
        let (mut text, mut is_plain) = (Vec::new(), true);
        for item in items {
            let item = item.as_ref().as_encoded_bytes();
            if item.contains(&0) || text.is_empty() && item.starts_with("\u{feff}".as_bytes()) {
                return self.refuse("a line has a NUL byte or a byte order mark");
            }
            is_plain &=
                !item.trim_ascii().is_empty() && !item.iter().any(|it| b"\r\n".contains(it));
            text.extend(item.iter().chain(&[0]));
        }
        // Short items between NUL bytes would look like UTF-16.
        text.iter_mut().filter(|it| is_plain && **it == 0).for_each(|it| *it = b'\n');
        self.each_line_in(text)
    }

    /// Runs one task for each line of a local file. The output of `find -print0` works too.
    pub fn each_line(&mut self, file: impl Into<PathBuf>) -> &mut Command {
        self.tasks = Tasks::Lines(LinesFrom::Local(file.into()));
        self
    }

    /// Works like [`Command::each_line`], with the content of the file.
    pub fn each_line_in(&mut self, text: impl Into<Vec<u8>>) -> &mut Command {
        self.tasks = Tasks::Lines(LinesFrom::Memory(text.into()));
        self
    }

    /// Runs one task for each row of a local CSV or TSV file, whose header names the columns.
    pub fn table(&mut self, file: impl Into<PathBuf>) -> &mut Command {
        self.tasks = Tasks::Table(LinesFrom::Local(file.into()));
        self
    }

    /// Works like [`Command::table`], with the content of the file.
    pub fn table_in(&mut self, text: impl Into<Vec<u8>>) -> &mut Command {
        self.tasks = Tasks::Table(LinesFrom::Memory(text.into()));
        self
    }

    /// Runs only some numbers, lines or rows, given by their positions from 0, in ascending order.
    pub fn only(&mut self, positions: impl IntoIterator<Item = Range<u64>>) -> &mut Command {
        let runs: Vec<_> = positions.into_iter().filter(|it| !it.is_empty()).collect();
        if runs.is_empty() || runs.windows(2).any(|pair| pair[0].end > pair[1].start) {
            return self.refuse("the chosen positions are empty, overlap or are out of order");
        }
        self.chosen = Some(runs);
        self
    }
}

/// # Files
impl Command {
    /// Gives tasks a file or folder as `$REMUDA_INPUTS/NAME`: a local path, or a
    /// [`Source`](crate::Source). The outputs of a job make this one wait until that job is done.
    ///
    /// With a placeholder in the path, each task sees another entry. In the outputs of a job,
    /// `{task}` stands for the task at the same position.
    pub fn input(&mut self, name: impl Into<String>, from: impl Into<Input>) -> &mut Command {
        self.inputs.push((name.into(), from.into()));
        self
    }

    /// Gives tasks a file as their standard input, which is otherwise empty.
    pub fn stdin(&mut self, from: impl Into<Input>) -> &mut Command {
        self.stdin = Some(from.into());
        self
    }

    /// Also keeps the files in a task's folder that match a pattern, such as `*.csv`.
    pub fn output(&mut self, pattern: impl Into<String>) -> &mut Command {
        self.outputs.push(pattern.into());
        self
    }

    /// Lets [`Command::output`] match only the files that a task has made or changed.
    pub fn only_changed(&mut self, only_changed: bool) -> &mut Command {
        self.keeps_only_changed = only_changed;
        self
    }

    /// Starts each task in its own copy of a local folder. A relative program is taken from there.
    pub fn workdir(&mut self, folder: impl Into<PathBuf>) -> &mut Command {
        self.start = Start::CopyOf(folder.into());
        self
    }

    /// Starts tasks in the current folder itself, on workers that share it.
    pub fn in_place(&mut self) -> &mut Command {
        self.start = Start::InPlace;
        self
    }

    /// Keeps links that lead out of an uploaded folder, instead of uploading their targets.
    pub fn keep_links(&mut self, keeps: bool) -> &mut Command {
        self.keeps_links = keeps;
        self
    }

    /// Lets each task change its inputs. The changes are private, and end with the task.
    pub fn writable_inputs(&mut self, is_writable: bool) -> &mut Command {
        self.has_writable_inputs = is_writable;
        self
    }

    /// Keeps each task's folder on its worker.
    pub fn keep_scratch(&mut self, keeps: bool) -> &mut Command {
        self.keeps_scratch = keeps;
        self
    }

    /// Sets the number of storage nodes that keep the uploads and outputs. 0 means the default.
    pub fn replicas(&mut self, count: u8) -> &mut Command {
        self.replica_count = count;
        self
    }

    /// Names a register that the tasks use, so that they prefer a machine with a copy of it.
    pub fn near_register(&mut self, address: u64) -> &mut Command {
        self.registers.push(address);
        self
    }
}

/// # Limits
impl Command {
    /// Sets all limits that are set in `limits`. The most common ones have methods of their own.
    pub fn limits(&mut self, limits: &Limits) -> &mut Command {
        self.limits.merge(limits);
        self
    }

    /// Sets the CPUs of each task, from 0.001 on. The default is 1.
    pub fn cpus(&mut self, count: f64) -> &mut Command {
        self.limits(Limits::new().cpus(count))
    }

    /// Sets the memory of each task in bytes. A task that takes more is killed.
    pub fn memory(&mut self, bytes: u64) -> &mut Command {
        self.limits(Limits::new().memory(bytes))
    }

    /// Sets the time after which an attempt is stopped.
    pub fn time_limit(&mut self, limit: Duration) -> &mut Command {
        self.limits(Limits::new().time_limit(limit))
    }

    /// Runs a failed task again, up to this many times. The default is 0.
    pub fn retries(&mut self, count: u32) -> &mut Command {
        self.limits(Limits::new().retries(count))
    }

    /// Stops the job when more than this many tasks have failed.
    pub fn max_fails(&mut self, count: u64) -> &mut Command {
        self.max_fails = Some(count);
        self
    }

    /// Fails a task after its worker has died this often while running it. The default is 5.
    pub fn max_crashes(&mut self, count: u32) -> &mut Command {
        self.max_crashes = Some(count);
        self
    }
}

/// # Order and identity
impl Command {
    /// Starts only when every task of another job is done, also by a retry.
    pub fn after(&mut self, job: Uuid) -> &mut Command {
        self.after.push(After { job: JobId(job.as_u128()), is_any_end: false });
        self
    }

    /// Starts only when another job has ended, in any way.
    pub fn after_any(&mut self, job: Uuid) -> &mut Command {
        self.after.push(After { job: JobId(job.as_u128()), is_any_end: true });
        self.read_partly(job)
    }

    /// Keeps an input from waiting for the job whose outputs it is.
    #[doc(hidden)]
    pub fn read_partly(&mut self, job: Uuid) -> &mut Command {
        self.partly_read.push(JobId(job.as_u128()));
        self
    }

    /// Starts no task before [`Job::release`](crate::Job::release).
    pub fn hold(&mut self, is_held: bool) -> &mut Command {
        self.is_held = is_held;
        self
    }

    /// Lets the job start before those with a lower priority. The default is 0.
    pub fn priority(&mut self, priority: i32) -> &mut Command {
        self.priority = Some(priority);
        self
    }

    /// Names the job. A named job is kept until you forget it.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Command {
        self.name = name.into();
        self
    }

    /// Chooses the job's UUID. Submitting the same job under it again is harmless.
    pub fn id(&mut self, job: Uuid) -> &mut Command {
        self.identity = Identity::Given(JobId(job.as_u128()));
        self
    }

    /// Submits nothing if an equal job is done, runs or waits, and returns that job. This replaces
    /// [`Command::id`].
    pub fn reuse(&mut self) -> &mut Command {
        self.identity = Identity::OfContent;
        self
    }

    fn refuse(&mut self, text: &str) -> &mut Command {
        self.mistake.get_or_insert(Error::invalid(text));
        self
    }
}
