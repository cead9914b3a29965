//! Parses the values of `--input` and `--stdin`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use node::text::{is_url, tidy_path};
use remuda::remote::Location;
use remuda::{Input, Source};
use terminal::failure::Failure;

use crate::commands::files::{is_source, url_of};

/// The origin of one input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A local or stored file or folder.
    Known(Input),
    /// Data outside the cluster, and the path in it that differs from task to task.
    Remote(Location, String),
    /// The outputs of a job that is still to be found.
    Job { job: String, path: String },
}

/// Parses `[NAME=]VALUE` into the name and the origin.
pub(super) fn read(text: &OsStr, has_table: bool) -> Result<(String, Origin), Failure> {
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    let (name, value) = match (parts.next().unwrap_or_default(), parts.next()) {
        _ if is_url(text.as_bytes()) => (None, text.as_bytes()),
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
            "write NAME=VALUE: VALUE is a path, a URL, name:N[/PATH], file:UUID[/PATH] or job:JOB",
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
        return Ok((named(last)?, Origin::Job { job: job.to_owned(), path: path.to_owned() }));
    }
    let value = OsStr::from_bytes(value);
    if let Some(url) = url_of(value)? {
        let opened = url.match_indices('{').map(|it| it.0);
        let mut placeholders = opened.filter(|at| {
            has_table || ["{index}", "{line}"].iter().any(|it| url[*at..].starts_with(it))
        });
        let shared =
            placeholders.next().and_then(|at| url[..at].rfind('/')).map_or(url.len(), |at| at + 1);
        let (url, entry) = url.split_at(shared);
        let location = Location::parse(url)?;
        if !entry.is_empty() && matches!(location, Location::Web { .. }) {
            return Err(Failure::usage(
                "the URL of a web server is one file, and cannot have a placeholder",
            ));
        }
        let last = location.file_name().filter(|_| entry.is_empty());
        return Ok((named(last.map(OsString::from))?, Origin::Remote(location, entry.to_owned())));
    }
    let input: Input = if is_source(value) { Source::parse(value)?.into() } else { value.into() };
    Ok((named(input.usual_name(has_table))?, Origin::Known(input)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_have_an_explicit_or_derived_name() {
        let read = |text: &str| read(OsStr::new(text), false);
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
            assert_eq!(read(text).unwrap().0, name, "{text}");
        }
        assert_eq!(read("x=name:data/").unwrap().1, Origin::Known(Source::name("data").into()));
        assert_eq!(read("x=./name:data").unwrap().1, Origin::Known("./name:data".into()));
        for (text, why) in [
            ("a=", "nothing after the ="),
            ("", "nothing after the ="),
            ("/", "has no name"),
            ("b/{index}", "has no name"),
            ("file:00000000-0000-0000-0000-000000000001", "has no name"),
            ("file:x", "x"),
            ("job:last/out", "names no task"),
        ] {
            let failure = format!("{:?}", read(text).unwrap_err());
            assert!(failure.contains(why), "{text}: {failure}");
        }
    }
}
