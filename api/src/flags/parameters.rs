//! Parses the values of `--param`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use crate::error::{Error, Result};

/// The most numbers of one range.
const NUMBERS: i64 = 10_000_000;

/// Parses `NAME=A,B,…`. A value may be a range of whole numbers such as `1..5`, `01..12` or `0..90:10`, and `\,` is a comma.
pub fn read(text: &OsStr) -> Result<(String, Vec<OsString>)> {
    let wrong = |why: &str| {
        Error::invalid(format!("--param {text:?} {why}"))
            .with_hint("write NAME=VALUE,VALUE or NAME=FIRST..LAST[:STEP]")
    };
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    let name = parts.next().and_then(|it| str::from_utf8(it).ok());
    let (Some(name), Some(list)) = (name, parts.next()) else { return Err(wrong("has no values")) };
    let mut values = Vec::new();
    for word in words(list) {
        match range_ends(&word) {
            _ if word.is_empty() => return Err(wrong("has an empty value")),
            Some((first, rest)) => values.extend(numbers(first, rest).ok_or_else(|| {
                wrong("has a range that is empty, too long, or not of whole numbers")
            })?),
            None => values.push(OsString::from_vec(word)),
        }
    }
    Ok((name.to_owned(), values))
}

fn words(list: &[u8]) -> Vec<Vec<u8>> {
    let mut words: Vec<Vec<u8>> = Vec::new();
    for piece in list.split(|it| *it == b',') {
        match words.last_mut().filter(|last| last.ends_with(b"\\")) {
            Some(last) => _ = last.splice(last.len() - 1.., [b','].iter().chain(piece).copied()),
            None => words.push(piece.to_vec()),
        }
    }
    words
}

/// Splits a word that looks like a range after its first number.
fn range_ends(word: &[u8]) -> Option<(&str, &str)> {
    let is_numeric = |text: &str| {
        !text.is_empty() && text.chars().all(|it| it.is_ascii_digit() || "-.:".contains(it))
    };
    str::from_utf8(word)
        .ok()?
        .split_once("..")
        .filter(|(first, rest)| is_numeric(first) && is_numeric(rest))
}

/// Returns the values of a range. Its step is written as for `--array`, or as in bash.
fn numbers(first: &str, rest: &str) -> Option<Vec<OsString>> {
    let (last, step) = rest.split_once(':').or(rest.split_once("..")).unwrap_or((rest, "1"));
    let width = if first.starts_with('0') { first.len() } else { 0 };
    let first: i64 = first.parse().ok()?;
    let last: i64 = last.parse().ok()?;
    let step: i64 = step.parse().ok().filter(|step| *step > 0)?;
    let fits = first <= last && last.checked_sub(first)? / step < NUMBERS;
    fits.then(|| {
        (first..=last)
            .step_by(step as usize)
            .map(|number| format!("{number:0width$}").into())
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_words_or_ranges() {
        let values = |text: &str| read(text.as_ref()).ok().map(|it| it.1.join("|".as_ref()));
        assert_eq!(values("a=0.10,x=y,-1..1").unwrap(), "0.10|x=y|-1|0|1");
        assert_eq!(values(r"a=b\,c,../d,09..10").unwrap(), "b,c|../d|09|10");
        assert_eq!(values("a=1..6:2,00..20..10").unwrap(), "1|3|5|00|10|20");
        for wrong in ["a", "a=", "a=1,,2", "a=3..1", "a=1..9:0", "a=0.1..0.3", "a=0..99999999999"] {
            assert_eq!(values(wrong), None, "{wrong}");
        }
    }
}
