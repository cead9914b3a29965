//! A text for people that knows which options of a job it names.
//!
//! Each front end has its own name for an option, such as `--output` and `outputs`. A [`Sentence`] shows
//! flags, and [`Sentence::spelled`] puts other names in their places. No other part of the text changes.

use std::cell::RefCell;
use std::fmt;
use std::ops::{Add, Deref, Range};

/// Makes a [`Sentence`] as `format!` makes a text. The names in brackets are options:
/// `sentence!([in_place], "{in_place} needs {count} more")` begins with `--in-place`.
#[macro_export]
macro_rules! sentence {
    ([$($option:ident),+], $text:literal $(, $value:expr)* $(,)?) => {{
        let writer = $crate::sentence::Writer::default();
        writer.write(format_args!($text $(, $value)* $(, $option = writer.option(stringify!($option)))+));
        writer.finish()
    }};
}

/// A text, and the places of the options in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sentence {
    pub text: String,
    /// The bytes of each flag, with its dashes, in ascending order.
    pub flags: Vec<Range<usize>>,
}

impl Sentence {
    /// Names one option. `flag` has no dashes before it.
    #[must_use]
    pub fn option(flag: &str) -> Sentence {
        let text = format!("--{flag}");
        Sentence { flags: std::iter::once(0..text.len()).collect(), text }
    }

    /// Returns the text with the names that `name_of` has for flags without their dashes.
    pub fn spelled(&self, name_of: impl Fn(&str) -> Option<String>) -> String {
        let mut text = self.text.clone();
        for flag in self.flags.iter().rev() {
            if let Some(name) = name_of(self.text[flag.clone()].trim_start_matches('-')) {
                text.replace_range(flag.clone(), &name);
            }
        }
        text
    }

    pub fn append(&mut self, next: impl Into<Sentence>) {
        let Sentence { text, flags } = next.into();
        let offset = self.text.len();
        self.flags.extend(flags.iter().map(|flag| offset + flag.start..offset + flag.end));
        self.text += &text;
    }
}

impl<T: Into<Sentence>> Add<T> for Sentence {
    type Output = Sentence;

    fn add(mut self, next: T) -> Sentence {
        self.append(next);
        self
    }
}

impl From<String> for Sentence {
    fn from(text: String) -> Sentence {
        Sentence { text, flags: Vec::new() }
    }
}

impl From<&String> for Sentence {
    fn from(text: &String) -> Sentence {
        text.clone().into()
    }
}

impl From<&str> for Sentence {
    fn from(text: &str) -> Sentence {
        text.to_owned().into()
    }
}

impl AsRef<str> for Sentence {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl Deref for Sentence {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

/// Collects the pieces of [`sentence!`]. An option adds itself when its turn comes, and so learns its place.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Writer(RefCell<Sentence>);

impl Writer {
    pub fn option(&self, name: &str) -> impl fmt::Display {
        fmt::from_fn(move |_| {
            self.0.borrow_mut().append(Sentence::option(&name.replace('_', "-")));
            Ok(())
        })
    }

    pub fn write(mut self: &Writer, pieces: fmt::Arguments<'_>) {
        // Writing to memory cannot fail.
        let _ = fmt::write(&mut self, pieces);
    }

    pub fn finish(self) -> Sentence {
        self.0.into_inner()
    }
}

impl fmt::Write for &Writer {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.borrow_mut().text += text;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_options_are_spelled() {
        let file = "é --mem";
        let sentence = Sentence::from("job: ")
            + sentence!([mem, in_place], "{file} needs {mem}, {} or {in_place}", 2)
            + "; remuda retry --mem 4G";
        assert_eq!(&*sentence, "job: é --mem needs --mem, 2 or --in-place; remuda retry --mem 4G");
        assert_eq!(
            sentence.spelled(|flag| (flag == "mem").then(|| "`memory`".to_owned())),
            "job: é --mem needs `memory`, 2 or --in-place; remuda retry --mem 4G"
        );
    }
}
