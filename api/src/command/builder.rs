//! Collects the settings of a job. Mistakes are kept until the job is checked.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::ops::{Bound, Range, RangeBounds};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;

use client::{Notes, ReuseBy, TaskList};
use proto::description::{After, Noop, TRANSFER_ENTRY};
use proto::ids::JobId;
use proto::mirror::MirrorPlan;
use proto::sentence;
use proto::sentence::Sentence;
use serde_json::json;
use uuid::Uuid;

use super::input::Input;
use crate::error::Error;
use crate::fetch::Layout;
use crate::front_end::FrontEnd;
use crate::options::{Limits, Settings};
use crate::requests::source::Source;
use crate::rows::RowSource;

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
/// cluster keeps what it prints, the files that it writes to `$REMUDA_OUTPUTS`, and those that it leaves in its
/// folder, unless [`Command::output`] chooses among them. A task may run more than once if a machine fails; one outcome counts.
///
/// In arguments and in the path of an input, `{index}` stands for the task's number, `{line}` for
/// its line, and `{COLUMN}` for its field of the table. `{COLUMN/.}` and the like take a part of a path.
/// In the script of `sh -c`, values are quoted. One that another language could read as code fails its task.
///
/// No method fails. [`Cluster::submit`](crate::Cluster::submit) or [`Command::check`] reports the
/// first mistake.
#[derive(Clone, Debug, Default)]
pub struct Command {
    pub(crate) program: Program,
    pub(crate) script_name: String,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) uploads_program: bool,
    pub(crate) variables: Vec<(String, OsString)>,
    pub(crate) image: Option<Input>,
    pub(crate) conda: Option<Input>,
    pub(crate) is_transfer: bool,
    /// True for a transfer that is so short that it runs without a slot.
    pub(crate) is_question: bool,
    pub(crate) accepts: bool,
    pub(crate) tasks: Tasks,
    pub(crate) role: Role,
    /// The sources after `:::`.
    pub(crate) items: Vec<crate::rows::Items>,
    /// The patterns of files, and the parameters with their values, from which a table is made.
    pub(crate) file_patterns: Vec<String>,
    pub(crate) parameters: Vec<(String, Vec<OsString>)>,
    /// The value of `--array`. It chooses among the lines, if there are any.
    pub(crate) numbers: Option<String>,
    pub(crate) step: Option<u64>,
    pub(crate) chosen: Option<Vec<Range<u64>>>,
    pub(crate) inputs: Vec<(String, Input)>,
    /// The names of the inputs in whose paths braces are plain text.
    pub(crate) literal_inputs: Vec<String>,
    pub(crate) stdin: Option<Input>,
    /// The temporary file that `stdin` names.
    pub(crate) stdin_file: Option<Arc<File>>,
    pub(crate) start: Start,
    pub(crate) after: Vec<After>,
    /// The texts of further jobs to wait for, each with true if any end will do.
    pub(crate) named_after: Vec<(String, bool)>,
    /// The texts of the jobs whose tasks it takes and waits for.
    pub(crate) named_after_each: Vec<String>,
    /// The jobs whose outputs may be read although not all their tasks are done.
    pub(crate) partly_read: Vec<JobId>,
    pub(crate) settings: Settings,
    pub(crate) name: Option<String>,
    pub(crate) identity: Identity,
    pub(crate) keeps_links: bool,
    pub(crate) included: Vec<PathBuf>,
    pub(crate) first_line_index: u64,
    /// The places to which the command line fetches the outputs.
    pub(crate) layouts: Vec<Layout>,
    pub(crate) directives: Directives,
    pub(crate) front_end: FrontEnd,
    pub(crate) umask: Option<u32>,
    pub(crate) owner: Option<String>,
    /// Its place in a job file, with which its errors and notes begin.
    pub(crate) origin: String,
    pub(crate) notes: Notes,
    pub(crate) mistake: Option<Error>,
}

/// Who has checked the placeholders of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Job,
    /// A step of a flow, whose plan has its rows and inputs.
    Step,
    /// Tasks of `remuda run`, which has filled their arguments.
    Prefilled,
}

/// The state of a script's `#REMUDA` lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Directives {
    #[default]
    Ignored,
    Wanted,
    Read,
}

#[derive(Clone, Debug, Default)]
pub(crate) enum Program {
    #[default]
    Missing,
    Path(PathBuf),
    Script(Vec<u8>),
    Noop(Noop),
}

#[derive(Clone, Debug, Default)]
pub(crate) enum Tasks {
    #[default]
    One,
    Array {
        first: u64,
        last: u64,
    },
    Lines(RowSource),
    Table(RowSource),
    /// Lines or rows that need no reading.
    List(Arc<TaskList>),
}

/// The folder in which tasks start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Start {
    #[default]
    Scratch,
    CopyOf(PathBuf),
    /// A shared folder. The default is the current one.
    InPlace(Option<PathBuf>),
    /// The caller's own folder, whose files `remuda run` serves.
    Mirror(Box<MirrorPlan>),
}

/// The way in which a job gets its UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Identity {
    #[default]
    Random,
    Given(JobId),
    OfContent,
    /// From its content and its name. It takes the results of equal tasks.
    OfTasks(ReuseBy),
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

    /// Describes a job of a script with its arguments, or else of a program with its arguments.
    #[doc(hidden)]
    pub fn of_words(script: Option<Vec<u8>>, words: &[impl AsRef<OsStr>]) -> Command {
        let mut command = Command::default();
        command.set_words(script, words);
        command
    }

    pub(crate) fn set_words(&mut self, script: Option<Vec<u8>>, words: &[impl AsRef<OsStr>]) {
        let (program, arguments) = match (script, words) {
            (Some(script), arguments) => (Program::Script(script), arguments),
            (None, [program, arguments @ ..]) => (Program::Path(program.into()), arguments),
            (None, []) => return,
        };
        self.program = program;
        self.args(arguments);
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
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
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
        self.settings.give("secrets", json!([name.into()]));
        self
    }

    /// Runs tasks in a stored container image; see [`Upload::image`](crate::Upload::image).
    pub fn image(&mut self, image: Source) -> &mut Command {
        self.image = Some(image.into());
        self
    }

    /// Runs tasks in a stored conda environment; see [`Upload::conda`](crate::Upload::conda).
    pub fn conda(&mut self, environment: Source) -> &mut Command {
        self.conda = Some(environment.into());
        self
    }

    /// Runs tasks in a container image that the submission stores: `docker://NAME`, an archive, a
    /// `.sif` or a folder.
    pub fn import_image(&mut self, image: impl Into<Input>) -> &mut Command {
        self.image = Some(image.into());
        self
    }

    /// Runs tasks in a conda environment that the submission builds from its file, and stores.
    pub fn import_conda(&mut self, file: impl Into<Input>) -> &mut Command {
        self.conda = Some(file.into());
        self
    }

    /// Also takes the options in the `#REMUDA` lines of the script or local program, as the command
    /// line does. Those that you set here win.
    pub fn directives(&mut self, are_wanted: bool) -> &mut Command {
        self.directives = if are_wanted { Directives::Wanted } else { Directives::Read };
        self
    }

    /// Sets the umask of the tasks. The default is that of this process.
    pub fn umask(&mut self, mask: u32) -> &mut Command {
        self.umask = Some(mask);
        self
    }

    /// Creates a job whose task carries out orders of `remote`.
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
        (self.tasks, self.numbers) = (Tasks::Array { first, last }, None);
        self
    }

    /// Runs one task for each number of a text such as `1-9:2,20`, as `--array` takes it. With lines
    /// or a table, it chooses among those, from 0.
    pub fn numbers(&mut self, text: impl Into<String>) -> &mut Command {
        self.numbers = Some(text.into());
        self
    }

    /// Takes only each `step`th number of the array.
    pub fn step(&mut self, step: u64) -> &mut Command {
        self.step = Some(step);
        self
    }

    /// Runs one task for each item, which it gets unchanged as `{line}` and `$REMUDA_LINE`.
    pub fn lines(&mut self, items: impl IntoIterator<Item: AsRef<OsStr>>) -> &mut Command {
        let mut text = Vec::new();
        let mut is_plain = true;
        for item in items {
            let item = item.as_ref().as_encoded_bytes();
            if item.contains(&0) || text.is_empty() && item.starts_with("\u{feff}".as_bytes()) {
                return self.refuse("a line has a NUL byte or a byte order mark");
            }
            // The reader of a text would drop these, as the traces of an editor.
            is_plain &= !item.trim_ascii().is_empty()
                && !item.iter().any(|byte| b"\r\n\x1a".contains(byte));
            text.extend(item.iter().chain(&[0]));
        }
        // Short items between NUL bytes would look like UTF-16.
        text.iter_mut().filter(|byte| is_plain && **byte == 0).for_each(|byte| *byte = b'\n');
        self.each_line_in(text)
    }

    /// Runs one task for each line of a local file. The output of `find -print0` works too.
    pub fn each_line(&mut self, file: impl Into<PathBuf>) -> &mut Command {
        self.tasks = Tasks::Lines(RowSource::Local(file.into()));
        self
    }

    /// Works like [`Command::each_line`], with the content of the file.
    pub fn each_line_in(&mut self, text: impl Into<Vec<u8>>) -> &mut Command {
        self.tasks = Tasks::Lines(RowSource::Memory(text.into()));
        self
    }

    /// Runs one task for each row of a local CSV or TSV file, whose header names the columns.
    pub fn table(&mut self, file: impl Into<PathBuf>) -> &mut Command {
        self.tasks = Tasks::Table(RowSource::Local(file.into()));
        self
    }

    /// Works like [`Command::table`], with the content of the file.
    pub fn table_in(&mut self, text: impl Into<Vec<u8>>) -> &mut Command {
        self.tasks = Tasks::Table(RowSource::Memory(text.into()));
        self
    }

    /// Says that each column is a whole argument, which needs no check and no quotes.
    #[doc(hidden)]
    pub fn prefilled(&mut self) -> &mut Command {
        self.role = Role::Prefilled;
        self
    }

    /// Runs one task for each of these lines or rows, whatever bytes they have.
    #[doc(hidden)]
    pub fn list(&mut self, list: TaskList) -> &mut Command {
        self.tasks = Tasks::List(Arc::new(list));
        self
    }

    /// Runs one task for each local file that matches a pattern, such as `photos/**/*.png`. The tasks are
    /// rows with `{name}`, `{stem}` and `{path}`, and each has its file as the input `file`, at `{file}`.
    pub fn each_file(&mut self, pattern: impl Into<String>) -> &mut Command {
        self.file_patterns.push(pattern.into());
        self
    }

    /// Runs one task for each combination of the values of all parameters, also with the files of
    /// [`Command::each_file`]. The tasks are rows with a column for each, and the last changes fastest.
    pub fn param(
        &mut self,
        name: impl Into<String>,
        values: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> &mut Command {
        let values = values.into_iter().map(|value| value.as_ref().to_owned()).collect();
        self.parameters.push((name.into(), values));
        self
    }

    /// Runs only some numbers, lines or rows, given by their positions from 0, in ascending order.
    pub fn only(&mut self, positions: impl IntoIterator<Item = Range<u64>>) -> &mut Command {
        let ranges: Vec<_> = positions.into_iter().filter(|range| !range.is_empty()).collect();
        if ranges.is_empty() || ranges.windows(2).any(|pair| pair[0].end > pair[1].start) {
            return self.refuse("the chosen positions are empty, overlap or are out of order");
        }
        self.chosen = Some(ranges);
        self
    }
}

/// # Files
impl Command {
    /// Gives tasks a file or folder as `$REMUDA_INPUTS/NAME`: a local path, a URL, or a
    /// [`Source`](crate::Source). The outputs of a job make this one wait until that job is done.
    ///
    /// With a placeholder in the path, each task sees another entry. In the outputs of a job,
    /// `{task}` stands for the task at the same position. If a path begins with a placeholder, as
    /// `{fastq}` does, each row names a local file or a URL of its own, and only those are stored.
    pub fn input(&mut self, name: impl Into<String>, from: impl Into<Input>) -> &mut Command {
        self.inputs.push((name.into(), from.into()));
        self
    }

    /// Works like [`Command::input`], for a path that has no placeholders, whatever its braces.
    #[doc(hidden)]
    pub fn literal_input(&mut self, name: &str, from: Input) -> &mut Command {
        self.literal_inputs.push(name.to_owned());
        self.input(name, from)
    }

    /// Gives tasks a file as their standard input, which is otherwise empty.
    pub fn stdin(&mut self, from: impl Into<Input>) -> &mut Command {
        self.stdin = Some(from.into());
        self
    }

    /// Gives tasks all that a reader has as their standard input. This blocks while it reads.
    pub fn stdin_from(&mut self, mut from: impl Read) -> &mut Command {
        let save = |mut file| std::io::copy(&mut from, &mut file).map(|_| file);
        match tempfile::tempfile().and_then(save) {
            Ok(file) => {
                self.stdin(format!("/proc/self/fd/{}", file.as_raw_fd()));
                self.stdin_file = Some(Arc::new(file));
            }
            Err(error) => {
                let action = "save standard input in a temporary file";
                self.mistake.get_or_insert(Error::cannot(action, &error));
            }
        }
        self
    }

    /// Of the files in a task's folder, keeps only those that match a pattern, such as `*.csv`.
    pub fn output(&mut self, pattern: impl Into<String>) -> &mut Command {
        self.settings.give("outputs", json!([pattern.into()]));
        self
    }

    /// Starts each task in its own copy of a local folder. A relative program is taken from there. The copy
    /// lacks private keys, and the hidden entries at the folder's top.
    pub fn workdir(&mut self, folder: impl Into<PathBuf>) -> &mut Command {
        self.start = Start::CopyOf(folder.into());
        self
    }

    /// Sends a hidden entry or a key of that folder, by its path in there.
    pub fn include(&mut self, path: impl Into<PathBuf>) -> &mut Command {
        self.included.push(path.into());
        self
    }

    /// Starts tasks in the current folder itself, on workers that share it.
    pub fn in_place(&mut self) -> &mut Command {
        self.start = Start::InPlace(None);
        self
    }

    /// Works like [`Command::in_place`], with the absolute path of another folder.
    pub fn in_place_at(&mut self, folder: impl Into<PathBuf>) -> &mut Command {
        self.start = Start::InPlace(Some(folder.into()));
        self
    }

    /// Lets tasks see the files of this machine. The caller must answer their questions.
    #[doc(hidden)]
    pub fn mirror(&mut self, plan: MirrorPlan) -> &mut Command {
        self.start = Start::Mirror(plan.into());
        self
    }

    /// Sets the `$REMUDA_INDEX` of the first line or row, for a job that continues the list of another.
    #[doc(hidden)]
    pub fn first_line_index(&mut self, index: u64) -> &mut Command {
        self.first_line_index = index;
        self
    }

    /// Keeps links that lead out of an uploaded folder, instead of uploading their targets.
    pub fn keep_links(&mut self, keeps: bool) -> &mut Command {
        self.keeps_links = keeps;
        self
    }

    /// Names a register that the tasks use, so that they prefer a machine with a copy of it.
    pub fn near_register(&mut self, address: u64) -> &mut Command {
        self.settings.give("registers", json!([address]));
        self
    }
}

/// # Several options at once
impl Command {
    /// Sets all limits that are set in `limits`.
    pub fn limits(&mut self, limits: &Limits) -> &mut Command {
        self.settings(&limits.settings)
    }

    /// Sets all options that are set in `settings`, such as those of another job's
    /// [`Description`](crate::view::Description).
    pub fn settings(&mut self, settings: &Settings) -> &mut Command {
        self.settings.merge(settings);
        self
    }

    /// Says who has written the command. `owner` replaces the user of this process.
    #[doc(hidden)]
    pub fn written_by(&mut self, front_end: FrontEnd, owner: Option<String>) -> &mut Command {
        (self.front_end, self.owner) = (front_end, owner);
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

    /// Works like [`Command::after`], for a job's name, a prefix of its UUID, or `last`. An earlier job
    /// of [`Cluster::submit_all`](crate::Cluster::submit_all) counts before those of the cluster.
    pub fn after_job(&mut self, job: impl Into<String>) -> &mut Command {
        self.named_after.push((job.into(), false));
        self
    }

    /// Works like [`Command::after_any`], for a text as [`Command::after_job`] takes it.
    pub fn after_any_job(&mut self, job: impl Into<String>) -> &mut Command {
        self.named_after.push((job.into(), true));
        self
    }

    /// Takes the tasks of another job, with their rows, and starts each when its own task there is done.
    /// `job` is a text as [`Command::after_job`] takes it.
    pub fn after_each(&mut self, job: impl Into<String>) -> &mut Command {
        self.named_after_each.push(job.into());
        self
    }

    /// Keeps an input from waiting for the job whose outputs it is.
    #[doc(hidden)]
    pub fn read_partly(&mut self, job: Uuid) -> &mut Command {
        self.partly_read.push(JobId(job.as_u128()));
        self
    }

    /// Names the job. A named job is kept until you forget it.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Command {
        self.name = Some(name.into());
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

    /// Runs only the tasks that no earlier job of the same name has done with the same program, number,
    /// line and inputs. The others are done at once, and [`Job::notes`](crate::Job::notes) counts them.
    pub fn reuse_tasks(&mut self) -> &mut Command {
        self.identity = Identity::OfTasks(ReuseBy::Tasks);
        self
    }

    /// Works like [`Command::reuse_tasks`], but lines and rows may move. With this you state that the
    /// program ignores `$REMUDA_INDEX`.
    pub fn reuse_rows(&mut self) -> &mut Command {
        self.identity = Identity::OfTasks(ReuseBy::Rows);
        self
    }

    /// States that no change of the code, or of what earlier tasks have read, changes their results. Reuse then
    /// keeps those, and compares with the present state from now on.
    pub fn accept(&mut self) -> &mut Command {
        self.accepts = true;
        self
    }

    /// Calls the method for `job`, `tasks` or `rows`.
    #[doc(hidden)]
    pub fn reuse_by(&mut self, unit: &str) -> &mut Command {
        match unit {
            "job" => self.reuse(),
            "tasks" => self.reuse_tasks(),
            "rows" => self.reuse_rows(),
            _ => self.refuse(sentence!([reuse], "{reuse} takes job, tasks or rows, not {unit:?}")),
        }
    }

    /// Returns the places to which `--get` fetches the outputs.
    #[doc(hidden)]
    #[must_use]
    pub fn layouts(&self) -> &[Layout] {
        &self.layouts
    }

    fn refuse(&mut self, text: impl Into<Sentence>) -> &mut Command {
        self.mistake.get_or_insert(Error::invalid(text));
        self
    }
}
