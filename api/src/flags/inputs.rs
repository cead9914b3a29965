//! Parses the values of `--input`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use node::text::{is_url, tidy_path};
use proto::sentence;

use crate::command::Input;
use crate::error::{Error, Result};

/// Splits `[NAME=]VALUE`.
fn split(text: &OsStr) -> (Option<OsString>, &OsStr) {
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    match (parts.next().unwrap_or_default(), parts.next()) {
        (name, Some(value)) if !is_url(text.as_bytes()) => {
            (Some(OsString::from_vec(tidy_path(name))), OsStr::from_bytes(value))
        }
        _ => (None, text),
    }
}

pub(super) fn is_local(text: &OsStr) -> bool {
    // A named input that begins with a placeholder is not looked at before the job is checked.
    let (name, value) = split(text);
    let is_of_rows = name.is_some() && value.as_bytes().starts_with(b"{");
    !is_of_rows && matches!(Input::parse(value), Ok(Input::Local(_)))
}

pub(super) fn read(text: &OsStr, has_table: bool) -> Result<(String, Input)> {
    let (name, value) = split(text);
    let wrong =
        |why: &str| Error::invalid(sentence!([input], "{input} {text:?} {why}")).about("inputs");
    if value.is_empty() {
        return Err(wrong("has nothing after the =").with_hint(
            "write NAME=VALUE: VALUE is a path, a URL, name:N[/PATH], file:UUID[/PATH] or job:JOB",
        ));
    }
    let input = Input::parse(value)?;
    let name = name.or_else(|| input.usual_name(has_table)).ok_or_else(|| wrong("has no name"));
    let name =
        name.and_then(|it| it.into_string().map_err(|_| wrong("has a name that is not UTF-8")));
    Ok((
        name.map_err(|it| {
            it.with_hint(sentence!([input], "choose the name that tasks see: {input} NAME=VALUE"))
        })?,
        input,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::source::Source;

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
            ("job:fit", "fit"),
            ("job:fit/{task}/a", "a"),
            ("https://localhost/a%20b?c=d", "a b"),
        ] {
            assert_eq!(read(text).unwrap().0, name, "{text}");
        }
        assert_eq!(read("x=name:data/").unwrap().1, Source::name("data").into());
        assert_eq!(read("x=./name:data").unwrap().1, "./name:data".into());
        for (text, why) in [
            ("a=", "nothing after the ="),
            ("", "nothing after the ="),
            ("/", "has no name"),
            ("b/{index}", "has no name"),
            ("s3://b/{index}", "has no name"),
            ("file:00000000-0000-0000-0000-000000000001", "has no name"),
            ("file:x", "x"),
            ("job:last/out", "names no task"),
        ] {
            let failure = format!("{:?}", read(text).unwrap_err());
            assert!(failure.contains(why), "{text}: {failure}");
        }
    }
}
