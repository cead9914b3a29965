//! Translates the arguments of `Client.submit_command` and `Job.retry`.

use std::ffi::OsString;
use std::path::PathBuf;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use remuda::{Command, FrontEnd, Input, Limits, Retry, Settings};

use crate::errors::exception;
use crate::link::id;

#[derive(Debug, FromPyObject)]
enum Table {
    Path(OsString),
    /// A header and its rows.
    Rows(Vec<String>, Vec<Vec<OsString>>),
}

/// The attributes of `remuda._options.Options` that every job has.
#[derive(Debug, FromPyObject)]
pub(crate) struct Options {
    pub(crate) owner: String,
    #[pyo3(from_py_with = settings)]
    pub(crate) settings: Settings,
    pub(crate) image: Option<OsString>,
    pub(crate) conda: Option<OsString>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) in_place: Option<PathBuf>,
    workdir: Option<PathBuf>,
    include: Vec<PathBuf>,
}

fn settings(json: &Bound<'_, PyAny>) -> PyResult<Settings> {
    parsed(&json.extract::<String>()?)
}

fn parsed<T: serde::de::DeserializeOwned>(json: &str) -> PyResult<T> {
    serde_json::from_str(json).map_err(|it| PyValueError::new_err(it.to_string()))
}

/// Checks the JSON of a plain option, and returns it in its usual form.
#[pyfunction]
pub(crate) fn check_option(key: &str, json: &str) -> PyResult<String> {
    let value = remuda::options::checked(key, &parsed(json)?);
    value.map(|it| it.to_string()).map_err(PyValueError::new_err)
}

/// Bytes in memory, or the text of a path or an address.
#[derive(Debug, FromPyObject)]
enum Content {
    Named(OsString),
    Bytes(Vec<u8>),
}

/// The attributes of `remuda._commands.Request`.
#[derive(Debug, FromPyObject)]
pub(crate) struct Request {
    options: Options,
    /// A job file. The other attributes then count for each of its jobs.
    file: Option<PathBuf>,
    args: Vec<OsString>,
    script: Option<Vec<u8>>,
    upload: bool,
    directives: Option<bool>,
    count: Option<u64>,
    array: Option<String>,
    lines: Option<Vec<OsString>>,
    each_line: Option<PathBuf>,
    table: Option<Table>,
    each_file: Vec<String>,
    params: Vec<(String, Vec<OsString>)>,
    /// Each with true if it names one path, whatever its braces.
    inputs: Vec<(String, OsString, bool)>,
    stdin: Option<Content>,
    keep_links: bool,
    after: Vec<String>,
    after_any: Vec<String>,
    after_each: Vec<String>,
    name: Option<String>,
    id: Option<String>,
    reuse: Option<String>,
    accept: bool,
    umask: u32,
}

impl Request {
    pub(crate) fn commands(self, py: Python<'_>) -> PyResult<Vec<Command>> {
        let mut command = Command::of_words(self.script.clone(), &self.args);
        command.upload_program(self.upload).keep_links(self.keep_links).umask(self.umask);
        self.set_tasks(&mut command);
        self.set_inputs(py, &mut command)?;
        self.options.set(&mut command).map_err(|error| exception(py, error))?;
        self.after.iter().fold(&mut command, Command::after_job);
        self.after_any.iter().fold(&mut command, Command::after_any_job);
        self.after_each.iter().fold(&mut command, Command::after_each);
        self.directives.map(|it| command.directives(it));
        self.name.map(|it| command.name(it));
        self.id.as_deref().map(id).transpose()?.map(|it| command.id(it));
        self.reuse.map(|it| command.reuse_by(&it));
        if self.accept {
            command.accept();
        }
        match self.file {
            Some(path) => command.over_file(&path, None).map_err(|error| exception(py, error)),
            None => Ok(vec![command]),
        }
    }

    fn set_tasks(&self, command: &mut Command) {
        self.count.map(|count| command.array(..count));
        self.lines.as_ref().map(|lines| command.lines(lines));
        self.each_line.as_ref().map(|path| command.each_line(path));
        self.array.as_ref().map(|text| command.numbers(text));
        self.each_file.iter().fold(&mut *command, Command::each_file);
        self.params.iter().fold(&mut *command, |it, (name, values)| it.param(name, values));
        let line = |row: &Vec<OsString>| {
            Vec::from_iter(row.iter().map(|it| it.as_encoded_bytes())).join(&0)
        };
        match &self.table {
            Some(Table::Path(path)) => command.table(path),
            Some(Table::Rows(header, rows)) => {
                command.list(client::TaskList::of(Some(header.clone()), rows.iter().map(line)))
            }
            None => command,
        };
    }

    fn set_inputs(&self, py: Python<'_>, command: &mut Command) -> PyResult<()> {
        let parse = |text: &OsString| Input::parse(text).map_err(|error| exception(py, error));
        for (name, source, is_literal) in &self.inputs {
            match is_literal {
                true => command.literal_input(name, parse(source)?),
                false => command.input(name, parse(source)?),
            };
        }
        match &self.stdin {
            Some(Content::Named(source)) => command.stdin(parse(source)?),
            Some(Content::Bytes(bytes)) => command.stdin_from(&bytes[..]),
            None => command,
        };
        Ok(())
    }
}

impl Options {
    fn set(&self, command: &mut Command) -> remuda::Result<()> {
        command.written_by(FrontEnd::Python, Some(self.owner.clone())).settings(&self.settings);
        for (name, value) in &self.env {
            command.env(name, value);
        }
        self.in_place.as_ref().map(|folder| command.in_place_at(folder));
        if let Some(folder) = &self.workdir {
            self.include
                .iter()
                .fold(command.workdir(folder), |command, path| command.include(path));
        }
        self.image
            .as_ref()
            .map(Input::parse_software)
            .transpose()?
            .map(|it| command.import_image(it));
        self.conda
            .as_ref()
            .map(Input::parse_software)
            .transpose()?
            .map(|it| command.import_conda(it));
        Ok(())
    }
}

/// The attributes of `remuda._commands.RetryRequest`.
#[derive(Debug, FromPyObject)]
pub(crate) struct RetryRequest {
    limits: String,
    cancelled: bool,
    cause: Option<String>,
    exit_code: Option<i32>,
    fresh: bool,
    args: Vec<OsString>,
    script: Option<Vec<u8>>,
    env: Vec<(String, String)>,
    workdir: Option<PathBuf>,
    include: Vec<PathBuf>,
}

impl RetryRequest {
    pub(crate) fn retry(self, py: Python<'_>) -> PyResult<Retry> {
        let mut retry = if self.cancelled { Retry::unsuccessful() } else { Retry::failed() };
        let limits = Limits::take_from(&mut parsed(&self.limits)?);
        retry.spare_done_tasks().limits(&limits.map_err(|error| exception(py, error))?);
        let cause = self.cause.map(|it| serde_json::from_value(it.into())).transpose();
        let cause = cause.map_err(|it| PyValueError::new_err(format!("cause: {it}")))?;
        cause.map(|it| retry.cause(it));
        self.exit_code.map(|it| retry.exit_code(it));
        retry.fresh(self.fresh);
        self.workdir.map(|folder| retry.workdir(folder));
        for path in self.include {
            retry.include(path);
        }
        for (name, value) in self.env {
            retry.env(name, value);
        }
        retry.written_by(FrontEnd::Python).words(self.script, &self.args);
        Ok(retry)
    }
}
