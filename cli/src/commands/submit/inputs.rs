//! Parses the values of `--input` and `--stdin`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::{DraftInput, InputFrom};

use crate::commands::source::{Source, tidy_path};
use crate::failure::Failure;

/// One input.
#[derive(Debug)]
pub(super) enum Input {
    /// A local or stored file or folder.
    Files(DraftInput),
    /// The outputs of a job.
    Results { name: String, job: String, path: String },
}

impl Input {
    pub(super) fn name(&self) -> &str {
        match self {
            Input::Files(DraftInput { name, .. }) | Input::Results { name, .. } => name,
        }
    }
}

/// Parses `[NAME=]VALUE` for a job without a table.
pub(super) fn read(text: &OsStr) -> Result<Input, Failure> {
    read_for(text, &|_| false)
}

/// Parses `[NAME=]VALUE`. `is_column` recognizes the placeholders for table columns.
pub(super) fn read_for(text: &OsStr, is_column: &dyn Fn(&[u8]) -> bool) -> Result<Input, Failure> {
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    let (name, value) = match (parts.next().unwrap_or_default(), parts.next()) {
        (name, Some(value)) => (Some(OsString::from_vec(tidy_path(name))), value),
        (value, None) => (None, value),
    };
    let wrong = |why: &str| Failure::usage(format!("--input {text:?} {why}"));
    let named = |default: Option<OsString>| {
        let name = name.clone().or(default).ok_or_else(|| wrong("has no name"));
        let name =
            name.and_then(|it| it.into_string().map_err(|_| wrong("has a name that is not UTF-8")));
        name.map_err(|it| it.hint("choose the name that tasks see: --input NAME=VALUE"))
    };
    if value.is_empty() {
        return Err(wrong("has nothing after the =").hint(
            "write NAME=VALUE: VALUE is a path, name:N[/PATH], file:UUID[/PATH] or job:JOB",
        ));
    }
    if let Some(rest) = value.strip_prefix(b"job:") {
        let rest = String::from_utf8(tidy_path(rest)).map_err(|_| wrong("is not UTF-8"))?;
        let (job, path) = rest.split_once('/').unwrap_or((&rest, ""));
        let task = path.split('/').next().unwrap_or_default();
        if !task.is_empty() && !task.contains('{') && task.parse::<u64>().is_err() {
            return Err(wrong("names no task").hint(format!("write job:{job} for all tasks, or job:{job}/{{task}}/{path} for the task of the same index")));
        }
        let last = rest.rsplit('/').next().filter(|it| !it.contains('{')).map(OsString::from);
        return Ok(Input::Results {
            name: named(last)?,
            job: job.to_owned(),
            path: path.to_owned(),
        });
    }
    let value = OsStr::from_bytes(value);
    let (from, last) = match Source::is_meant(value).then(|| Source::parse(value)).transpose()? {
        Some(Source::Stored(stored)) => {
            let last = stored.input_name();
            (stored.into_input(), last)
        }
        Some(Source::Written(_)) | None => {
            // `.` has a name only once it is resolved.
            let real = || Some(Path::new(value).canonicalize().ok()?.file_name()?.to_owned());
            (
                InputFrom::Local(PathBuf::from(value)),
                Path::new(value).file_name().map(OsStr::to_owned).or_else(real),
            )
        }
    };
    let (from, entry) = divide(from, is_column).map_err(|why| {
        wrong(why).hint("write NAME=FOLDER/{index} or NAME=name:N/{line}: each task sees that entry of the folder")
    })?;
    // Do not derive a name that differs per task, because the program could not refer to it.
    Ok(Input::Files(DraftInput { name: named(last.filter(|_| entry.is_empty()))?, from, entry }))
}

/// Splits a path with a placeholder into the folder that all tasks share and each task's entry. The
/// entry is empty if there is no placeholder.
fn divide(
    from: InputFrom,
    is_column: &dyn Fn(&[u8]) -> bool,
) -> Result<(InputFrom, String), &'static str> {
    let has_place = |bytes: &[u8]| {
        let opened = bytes.split(|it| *it == b'{').skip(1);
        let mut words =
            opened.filter_map(|rest| rest.get(..rest.iter().position(|it| *it == b'}')?));
        words.any(|word| matches!(word, b"index" | b"line") || is_column(word))
    };
    let path = match &from {
        InputFrom::Local(path) => path.as_os_str().as_bytes(),
        InputFrom::Name { path, .. } | InputFrom::File { path, .. } => path,
    };
    if !has_place(path) {
        return Ok((from, String::new()));
    }
    let mut parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
    // A stored tree is already complete. For a local path, upload only the folder that is needed.
    let common = match &from {
        InputFrom::Local(_) => parts.iter().position(|part| has_place(part)).unwrap_or_default(),
        InputFrom::Name { .. } | InputFrom::File { .. } => 0,
    };
    let mut own = parts.split_off(common);
    own.retain(|part| !part.is_empty());
    let entry = String::from_utf8(tidy_path(&own.join(&b'/'))).map_err(|_| "is not UTF-8")?;
    let folder = parts.join(&b'/');
    let from = match from {
        InputFrom::Local(_) if folder.is_empty() => {
            return Err("names no folder before its placeholder; ./ is this one");
        }
        InputFrom::Local(_) => InputFrom::Local(OsString::from_vec(folder).into()),
        InputFrom::Name { name, .. } => InputFrom::Name { name, path: folder },
        InputFrom::File { file, .. } => InputFrom::File { file, path: folder },
    };
    Ok((from, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(text: &OsStr) -> Result<DraftInput, Failure> {
        read(text).map(|it| match it {
            Input::Files(input) => input,
            Input::Results { .. } => panic!("{it:?}"),
        })
    }

    #[test]
    fn an_input_path_is_split_at_the_first_placeholder() {
        let divided = |text: &str| {
            let DraftInput { from, entry, .. } = input(OsStr::new(text)).ok()?;
            let from = match from {
                InputFrom::Local(path) => path.display().to_string(),
                InputFrom::Name { name, path } => format!("{name}:{}", path.len()),
                InputFrom::File { file, path } => format!("{}:{}", file.0, path.len()),
            };
            Some((from, entry))
        };
        let some = |from: &str, entry: &str| Some((from.to_owned(), entry.to_owned()));
        for (text, wanted) in [
            ("a=b/c.csv", some("b/c.csv", "")),
            ("a=b/{index}.csv", some("b", "{index}.csv")),
            ("a=/b/c/{line}/d/", some("/b/c", "{line}/d")),
            ("a=./{line}", some(".", "{line}")),
            ("a={line}", None),
            ("a=/{line}", None),
            ("b/{index}", None),
            ("a=name:n/b/{index}/c", some("n:0", "b/{index}/c")),
            ("a=name:n/b", some("n:2", "")),
            ("a=name:n/../{index}", None),
        ] {
            assert_eq!(divided(text), wanted, "{text}");
        }
    }

    #[test]
    fn inputs_have_an_explicit_or_derived_name() {
        let read = |text: &str| input(OsStr::new(text));
        for (text, name) in [
            ("data=/tmp/x", "data"),
            ("a/b=x=y", "a/b"),
            ("/tmp/some file", "some file"),
            ("folder/", "folder"),
            ("name:data", "data"),
            ("name:data/inner/", "inner"),
            ("n=name:data", "n"),
            ("file:00000000-0000-0000-0000-000000000001/a", "a"),
        ] {
            assert_eq!(read(text).unwrap().name, name, "{text}");
        }
        let from = read("x=name:data/").unwrap().from;
        assert!(matches!(from, InputFrom::Name { path, .. } if path.is_empty()));
        let from = read("x=./name:data").unwrap().from;
        assert!(matches!(from, InputFrom::Local(path) if path == Path::new("./name:data")));
        for (text, why) in [
            ("a=", "nothing after the ="),
            ("", "nothing after the ="),
            ("/", "has no name"),
            ("file:00000000-0000-0000-0000-000000000001", "has no name"),
            ("file:x", "x"),
            ("job:last/out", "names no task"),
        ] {
            let failure = format!("{:?}", read(text).unwrap_err());
            assert!(failure.contains(why), "{text}: {failure}");
        }
    }
}
