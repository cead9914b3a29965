//! Parses `--array` as Slurm does: `5`, `0-99`, `0-99:10`, `1,3,7-9`, and `%N` at the end.

use std::ops::Range;

use proto::description::Array;
use proto::limits::TASKS_PER_JOB;
use proto::sentence::Sentence;

use crate::error::{Error, Result};

/// The maximum number of separate ranges in a list. They must fit into a job description.
const RANGES: u64 = 400_000;

/// The value of `--array`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Numbers {
    /// The value, as errors name it.
    text: Sentence,
    /// The first number, step and count of each comma-separated part.
    parts: Vec<(Array, u64)>,
    pub(crate) at_most: Option<u64>,
}

impl Numbers {
    pub(crate) fn parse(text: &str) -> Result<Numbers> {
        Numbers::named(Sentence::option("array"), text)
    }

    /// Parses the tasks of `JOB/TASKS`.
    pub fn tasks(text: &str) -> Result<Vec<Range<u64>>> {
        let numbers = Numbers::named("the tasks".into(), text)?;
        numbers
            .at_most
            .map_or_else(|| numbers.ranges(0), |_| Err(numbers.wrong("% has no meaning here")))
    }

    fn named(name: Sentence, text: &str) -> Result<Numbers> {
        let mut numbers =
            Numbers { text: name + format!(" {text:.80}"), parts: Vec::new(), at_most: None };
        let (list, most) =
            text.split_once('%').map_or((text, None), |(list, most)| (list, Some(most)));
        if let Some(most) = most {
            let most = most.parse().ok().filter(|it| *it > 0);
            numbers.at_most = Some(most.ok_or_else(|| numbers.wrong("% needs a number from 1"))?);
        }
        let parts: Result<_, _> = list.split(',').map(|it| part(it.trim())).collect();
        numbers.parts = parts.map_err(|why| numbers.wrong(&why))?;
        Ok(numbers)
    }

    /// Returns the array and its count, if the value has a single part.
    pub(crate) fn as_array(&self) -> Option<(Array, u64)> {
        if self.parts.len() == 1 { self.parts.first().copied() } else { None }
    }

    pub(crate) fn lowest(&self) -> u64 {
        self.parts.iter().map(|(array, _)| array.first).min().unwrap_or(0)
    }

    /// Returns the numbers minus `base`, as ascending ranges.
    pub(crate) fn ranges(&self, base: u64) -> Result<Vec<Range<u64>>> {
        let mut all = Vec::new();
        for &(Array { first, step }, count) in &self.parts {
            let (first, (pieces, length)) =
                (first - base, if step == 1 { (1, count) } else { (count, 1) });
            if all.len() as u64 + pieces > RANGES {
                return Err(
                    self.wrong(&format!("a list has at most {RANGES} separate numbers or ranges"))
                );
            }
            if first + (count - 1) * step >= TASKS_PER_JOB {
                return Err(self.wrong(&format!(
                    "the numbers of a list must lie within {TASKS_PER_JOB} of each other"
                )));
            }
            all.extend((0..pieces).map(|at| first + at * step..first + at * step + length));
        }
        all.sort_by_key(|range| range.start);
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for range in all {
            match ranges.last_mut() {
                Some(last) if last.end > range.start => {
                    return Err(self.wrong(&format!("{} is there twice", range.start + base)));
                }
                Some(last) if last.end == range.start => last.end = range.end,
                _ => ranges.push(range),
            }
        }
        Ok(ranges)
    }

    fn wrong(&self, why: &str) -> Error {
        Error::invalid(self.text.clone() + format!(": {why}"))
            .with_hint("write ranges or numbers, such as 0-999, 0-999:10 or 1,3,7-9")
            .about("array")
    }
}

/// Parses `A` or `A-B[:STEP]`. B is included if a step lands on it.
fn part(text: &str) -> Result<(Array, u64), String> {
    let (range, step) = text.split_once(':').unwrap_or((text, "1"));
    let step: u64 = step.parse().map_err(|_| "the step is not a number")?;
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) else {
        return Err(node::text::look_alike(text)
            .unwrap_or_else(|| format!("{text:?} is not a number or a range")));
    };
    if step == 0 {
        return Err("the step is 0".into());
    }
    let count = (last.checked_sub(first).ok_or("it is empty")? / step).checked_add(1);
    let count = count
        .filter(|it| *it <= TASKS_PER_JOB)
        .ok_or(format!("a job has at most {TASKS_PER_JOB} tasks"))?;
    Ok((Array { first, step }, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_include_both_ends() {
        let array = |text| {
            Numbers::parse(text).unwrap().as_array().map(|(it, count)| (it.first, it.step, count))
        };
        assert_eq!(array("0-999"), Some((0, 1, 1000)));
        assert_eq!(array("7"), Some((7, 1, 1)));
        assert_eq!(array("10-20:5%2"), Some((10, 5, 3)));
        assert_eq!(array("10-19:5"), Some((10, 5, 2)));
        assert_eq!(array("1-4294967296"), Some((1, 1, TASKS_PER_JOB)));
        assert_eq!(
            Numbers::parse("50,1-7:3, 2").unwrap().ranges(0).unwrap(),
            [1..3, 4..5, 7..8, 50..51]
        );
    }

    #[test]
    fn a_wrong_array_is_refused_with_the_reason() {
        for (text, why) in [
            ("5-4", "it is empty"),
            ("0-9:0", "the step is 0"),
            ("0-9:x", "the step is not a number"),
            ("", "is not a number or a range"),
            ("-5-4", "is not a number or a range"),
            ("1–9", "typographic dash"),
            ("1-9%0", "% needs a number"),
            ("1-5,3", "3 is there twice"),
            ("1,18446744073709551615", "must lie within"),
            ("1,2-4000000000:2", "at most 400000"),
            ("0-4294967296", "at most 4294967296 tasks"),
            ("0-18446744073709551615", "at most 4294967296 tasks"),
        ] {
            let error =
                format!("{:?}", Numbers::parse(text).and_then(|it| it.ranges(0)).unwrap_err());
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
