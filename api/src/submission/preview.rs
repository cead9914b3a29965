//! Describes a checked command as the [`Plan`] that a dry run shows.

use client::{Code, Extent, InputFrom, Notes};
use proto::description::{
    ALL_CPUS, CONDA_INPUT, DEFAULT_GRACE, FOR_GET_VARIABLE, IMAGE_INPUT, IN_START_FOLDER,
    STDIN_INPUT, Start, UMASK_VARIABLE, WORKDIR_INPUT,
};

use super::dependencies::Needed;
use super::inputs::{JobInput, Origin};
use super::job_plan::{ProgramFrom, Work};
use super::plan::CheckedCommand;
use super::upload::Sizes;
use crate::error::Result;
use crate::options::Settings;
use crate::rows::has_file_columns;
use crate::rows::list::PlannedLines;
use crate::view::{Plan, PlannedInput, ProgramOrigin};

impl CheckedCommand {
    /// Describes the job, and measures its uploads. This blocks while it walks the local folders.
    pub fn plan(&self) -> Result<Plan> {
        self.plan_in_flow(&[])
    }

    /// `names` are those of the commands in its flow.
    pub(crate) fn plan_in_flow(&self, names: &[String]) -> Result<Plan> {
        let name_of = &|needed| match needed {
            Needed::Job(job) => job.to_string(),
            Needed::Step(position) => names[position].clone(),
        };
        let (sizes, remarks) = self.job.sizes()?;
        let mut notes = self.notes.clone();
        notes.push(Code::Upload, remarks.iter().map(|text| self.front_end.spell(text)));
        let plan = plan(self, &sizes, &notes, name_of);
        Ok(Plan { first_commands: self.first_commands()?, ..plan })
    }

    fn first_commands(&self) -> Result<Vec<String>> {
        const SHOWN: usize = 3;
        /// A longer list is not read into memory for this.
        const LISTED_TASKS: u64 = 1_000_000;
        let Work::Command { program, arguments } = &self.job.work else {
            return Ok(Vec::new());
        };
        if self.task_count() > LISTED_TASKS || !arguments.iter().any(|word| word.contains(&b'{')) {
            return Ok(Vec::new());
        }
        let tasks = self.job.tasks()?;
        let command_at = |origin| {
            let mut values = tasks.values(origin, &self.job.options);
            if has_file_columns(&self.job.labels.header) {
                let name =
                    tasks.at_origin(origin).1.and_then(|row| row.split(|byte| *byte == 0).nth(1));
                // Only the worker knows the folder of its copy.
                values.add("input:file", [b".../", name.unwrap_or_default()].concat());
            }
            match values.fill_arguments(&self.job.work.runtime().words(), usize::MAX) {
                Ok(words) => {
                    format!("{} {}", describe(program).0, crate::view::command_line(&words))
                }
                Err(why) => format!("# this task will fail: {why}"),
            }
        };
        Ok(tasks.origins.iter().cloned().flatten().take(SHOWN).map(command_at).collect())
    }
}

type NameOf<'a> = &'a dyn Fn(Needed) -> String;

fn plan(command: &CheckedCommand, sizes: &Sizes, notes: &Notes, name_of: NameOf<'_>) -> Plan {
    let job = &command.job;
    let options = &command.job.options;
    let after = |is_any_end| {
        command
            .dependencies
            .after
            .iter()
            .filter(|it| it.is_any_end == is_any_end)
            .map(|it| name_of(it.job))
            .collect()
    };
    let files = file_inputs(command, sizes);
    let own = |name: &str| Some(files.iter().find(|input| input.name == name)?.source.clone());
    let settings = &job.settings;
    let whole = sizes.total();
    let (program, arguments) = match &job.work {
        Work::Noop(_) => (None, Vec::new()),
        Work::Command { program, arguments } => {
            (Some(describe(program)), arguments.iter().map(|it| lossy(it)).collect())
        }
    };
    let (program, program_from) = program.unzip();
    let (array, lines_file) = match &job.lines {
        None => (Some(settings.array), None),
        Some(PlannedLines::Local { path, .. }) => (None, Some(path.clone())),
        Some(PlannedLines::Memory(_)) => (None, None),
    };
    let (first_index, step) = array.map(|it| (it.first, it.step)).unzip();
    Plan {
        name: settings.name.clone(),
        tasks: job.task_count,
        first_index,
        step,
        program,
        program_from,
        arguments,
        inputs: inputs(command, &files, name_of),
        registers: settings.registers.clone(),
        outputs: settings.outputs.clone(),
        environment: settings
            .environment
            .iter()
            .filter(|it| {
                it.0 != UMASK_VARIABLE
                    && it.0 != FOR_GET_VARIABLE
                    && it.0 != proto::description::OBSERVE_VARIABLE
                    && it.0 != proto::description::REAL_INPUTS_VARIABLE
            })
            .cloned()
            .chain(options.byte_variables.iter().map(|(name, value)| (name.clone(), lossy(value))))
            .collect(),
        cpus: if settings.cpu_milli == ALL_CPUS {
            0.0
        } else {
            f64::from(settings.cpu_milli) / 1_000.0
        },
        resources: settings.resources.clone(),
        memory_bytes: Some(settings.memory_bytes).filter(|it| *it > 0),
        time_limit: settings.time_limit.map(|it| it.to_std()),
        retries: settings.retries,
        max_crashes: settings.max_crashes,
        max_fails: settings.max_fails,
        priority: settings.priority,
        held: settings.is_held,
        keep_scratch: settings.keep_scratch,
        only_changed: options.keeps_only_changed,
        writable_inputs: settings.writable_inputs,
        numbers: settings.retry.as_ref().map(|it| numbers(&it.tasks, first_index.unwrap_or(0))),
        columns: options.columns.as_ref().map(|all| all.iter().map(|it| it.1.clone()).collect()),
        workdir: own(WORKDIR_INPUT),
        in_place: if let Start::InPlace(path) = &options.start { Some(lossy(path)) } else { None },
        stdin: own(STDIN_INPUT)
            .map(|it| if it.starts_with("/proc/self/fd/") { "-".into() } else { it }),
        after: after(false),
        after_any: after(true),
        after_each: command.dependencies.after_each.iter().map(|job| name_of(*job)).collect(),
        at_most: options.at_most.iter().cloned().collect(),
        grace: options.grace.unwrap_or(DEFAULT_GRACE).to_std(),
        duplicate_after: options.duplicate_after,
        secrets: options.secrets.iter().cloned().collect(),
        image: if options.has_image { own(IMAGE_INPUT) } else { None },
        conda: if options.has_conda { own(CONDA_INPUT) } else { None },
        access: options.has_access,
        time_request: options.time_request.map(|it| it.to_std()),
        options: Settings::of(settings, options),
        upload_files: whole.files,
        upload_bytes: whole.bytes,
        program_bytes: sizes.program.map(|it| it.bytes),
        lines_file,
        first_commands: Vec::new(),
        tasks_to_run: None,
        notes: notes.texts().to_vec(),
        note_codes: notes.code_names(),
    }
}

fn describe(program: &ProgramFrom) -> (String, ProgramOrigin) {
    match program {
        ProgramFrom::Installed(path) => match path.strip_prefix(IN_START_FOLDER) {
            Some(inside) => (format!("./{}", lossy(inside)), ProgramOrigin::Worker),
            None => (lossy(path), ProgramOrigin::Worker),
        },
        ProgramFrom::Local(path) => (path.display().to_string(), ProgramOrigin::Upload),
        ProgramFrom::Script(_) => ("script".to_owned(), ProgramOrigin::Script),
    }
}

/// Returns all inputs but the results of jobs.
fn file_inputs(command: &CheckedCommand, sizes: &Sizes) -> Vec<PlannedInput> {
    let planned = |(input, extent): (&JobInput, &Option<Extent>)| PlannedInput {
        name: input.name.clone(),
        source: source(input),
        files: extent.map(|extent| extent.files),
        bytes: extent.map(|extent| extent.bytes),
    };
    command.job.inputs.iter().zip(&sizes.inputs).map(planned).collect()
}

fn inputs(
    command: &CheckedCommand,
    files: &[PlannedInput],
    name_of: NameOf<'_>,
) -> Vec<PlannedInput> {
    let job = &command.job;
    let results = command.dependencies.results.iter().map(|it| PlannedInput {
        name: it.name.clone(),
        source: format!("job:{}/{}", name_of(it.job), it.path).trim_end_matches('/').to_owned(),
        files: None,
        bytes: None,
    });
    files
        .iter()
        .filter(|it| ![WORKDIR_INPUT, STDIN_INPUT].contains(&it.name.as_str()))
        .filter(|it| !job.options.is_software(&it.name))
        .cloned()
        .chain(results)
        .collect()
}

/// Formats ranges of positions as `--array` takes them.
fn numbers(ranges: &[std::ops::Range<u64>], base: u64) -> String {
    let range = |range: &std::ops::Range<u64>| match range.end - range.start {
        1 => (base + range.start).to_string(),
        _ => format!("{}-{}", base + range.start, base + (range.end - 1)),
    };
    ranges.iter().map(range).collect::<Vec<_>>().join(",")
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Formats an input's source as the user would write it.
fn source(input: &JobInput) -> String {
    let whole = match &input.origin {
        Origin::Files(InputFrom::Local(path)) => path.display().to_string(),
        Origin::Files(InputFrom::Name { name, path }) => inside(&format!("name:{name}"), path),
        Origin::Files(InputFrom::File { file, path }) => inside(&format!("file:{file}"), path),
        Origin::Import(import) => import.to_string().trim_end_matches('/').to_owned(),
        Origin::Rows(rows) => return lossy(&rows.template),
    };
    inside(&whole, input.entry.as_bytes())
}

fn inside(root: &str, path: &[u8]) -> String {
    if path.is_empty() { root.to_owned() } else { format!("{root}/{}", lossy(path)) }
}
