//! Turns the user's command and the items of a task into a program with its arguments.

use std::borrow::Cow;
use std::ops::Range;

use template::command::{self, Mistake};
use template::shell::{self, Place, Quoting, Reader, split_assignment};
use template::{Slot as Braces, Slots};
use terminal::failure::Failure;

use crate::command::habits;
use crate::command::placeholder::{Field, Item, Offer, Placeholder};
use crate::mirror::path_texts;

/// The commands of bash that are no programs.
pub(crate) const BUILT_IN: [&str; 14] = [
    ".", "cd", "command", "declare", "eval", "exec", "exit", "export", "let", "source", "time",
    "type", "ulimit", "umask",
];

/// Holds the folder in which a shell's text has started, for the items that a mirror has made relative.
pub(crate) const START_VARIABLE: &str = "_REMUDA_START";

/// Stands for that folder in an argument that is not quoted yet. No argument can hold this byte.
const START_MARK: u8 = 0;

#[derive(Debug)]
pub(crate) struct Template {
    words: Vec<Word>,
    form: Form,
    has_groups: bool,
    changes_folder: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The only word is text for bash.
    Text,
    /// Workers start the first word, unless a task needs [`START_VARIABLE`].
    Program,
    /// Bash starts the words: the first is no installed program, or tasks differ in their number.
    Words { assignment_count: usize },
}

#[derive(Debug)]
enum Word {
    Argument(Chunk),
    Code(Vec<Chunk>),
}

/// A text that is repeated for each item of a task, if it has a value of theirs.
#[derive(Debug)]
struct Chunk(Vec<Piece>);

#[derive(Debug)]
enum Piece {
    Text(Vec<u8>),
    Value(Box<Slot>),
}

#[derive(Clone, Debug)]
struct Slot {
    braces: Braces,
    placeholder: Placeholder,
    follows_name: bool,
    /// True if the command cuts the value apart or compares it.
    is_used_as_text: bool,
}

/// What the meaning of a command depends on.
pub(crate) struct Surroundings<'a> {
    pub(crate) offer: &'a Offer,
    /// True if a task may have several items.
    pub(crate) has_groups: bool,
    /// True if the user has said that no word is meant as a shell's syntax.
    pub(crate) is_quoted: bool,
    /// True if only a shell finds the first word, as it does an exported function.
    pub(crate) needs_shell: bool,
    /// True if the command may use an item in another folder of a mirror than the current one.
    pub(crate) changes_folder: bool,
    /// True if a script or function of the command cuts its first argument apart, or compares it.
    pub(crate) uses_argument_as_text: bool,
}

/// The command of one task.
#[derive(Debug, Default)]
pub(crate) struct Filled {
    pub(crate) words: Vec<Vec<u8>>,
    /// True if the words are those of [`for_bash`].
    pub(crate) is_text: bool,
}

struct Filling<'a> {
    template: &'a Template,
    items: &'a [Item],
    task_number: u64,
    /// True if the command so far uses [`START_VARIABLE`].
    needs_start: bool,
}

impl Template {
    pub(crate) fn parse(typed: &[Vec<u8>], around: &Surroundings<'_>) -> Result<Template, Failure> {
        habits::refuse_perl(typed)?;
        let template = Template::as_typed(typed, around)?;
        if template.slots().next().is_some() {
            return Ok(template);
        }
        Template::as_typed(&command::with_item(typed).map_err(failure_of)?, around)
    }

    fn as_typed(typed: &[Vec<u8>], around: &Surroundings<'_>) -> Result<Template, Failure> {
        let Surroundings { has_groups, changes_folder, .. } = *around;
        habits::refuse_parameter_as_variable(typed, around.offer)?;
        let of = |words, form| Template { words, form, has_groups, changes_folder };
        match typed {
            [] => return Ok(of(vec![Word::code(b"{}", around)?], Form::Text)),
            [text] => {
                let word = Word::code(text, around)?.with_uses_as_text(typed, 0, around);
                return Ok(of(vec![word], Form::Text));
            }
            _ if around.is_quoted => {}
            _ => habits::refuse_syntax(typed, around.offer)?,
        }
        let mut words = Vec::new();
        for (position, text) in typed.iter().enumerate() {
            let word = match shell::reader_of(text, &typed[..position]) {
                Some(Reader::Shell) => Word::code(text, around)?,
                _ => Word::argument(typed, position, around)?,
            };
            words.push(word.with_uses_as_text(typed, position, around));
        }
        let program = &typed[0];
        let is_installed = shell::is_plain(program)
            && (program.starts_with(b"/") || !program.contains(&b'/'))
            && !around.needs_shell
            && BUILT_IN.iter().all(|name| name.as_bytes() != program);
        let assignment_count =
            typed.iter().take_while(|word| split_assignment(word).is_some()).count();
        let has_fixed_count = !around.has_groups && around.offer.width != usize::MAX;
        let form = match is_installed && has_fixed_count {
            true => Form::Program,
            false => Form::Words { assignment_count },
        };
        Ok(of(words, form))
    }

    pub(crate) fn uses(&self, is_wanted: impl Fn(Field) -> bool) -> bool {
        self.slots().any(|slot| is_wanted(slot.placeholder.field))
    }

    /// Returns a task's command. All that are no text have the same program, and as many arguments.
    pub(crate) fn fill(&self, items: &[Item], task_number: u64) -> Result<Filled, String> {
        let mut filling = Filling { template: self, items, task_number, needs_start: false };
        let mut words = Vec::new();
        for word in &self.words {
            match word {
                Word::Argument(chunk) => words.extend(filling.repeat(chunk)?),
                Word::Code(chunks) => {
                    let texts = chunks.iter().map(|chunk| Ok(filling.repeat(chunk)?.join(&b' ')));
                    words.push(texts.collect::<Result<Vec<_>, String>>()?.concat());
                }
            }
        }
        let needs_start = filling.needs_start;
        let mut text = match self.form {
            Form::Program if !needs_start => return Ok(Filled { words, is_text: false }),
            Form::Program => text_of(&words, 0, needs_start),
            Form::Words { assignment_count } => text_of(&words, assignment_count, needs_start),
            Form::Text => words.join(&b' '),
        };
        if needs_start {
            text.splice(..0, format!("export {START_VARIABLE}=\"$(pwd -P)\"; ").into_bytes());
        }
        Ok(Filled { words: for_bash(text), is_text: true })
    }

    fn slots(&self) -> impl Iterator<Item = &Slot> {
        let chunks = self.words.iter().flat_map(|word| match word {
            Word::Argument(chunk) => std::slice::from_ref(chunk),
            Word::Code(chunks) => chunks,
        });
        chunks.flat_map(Chunk::slots)
    }
}

impl Word {
    fn argument(
        typed: &[Vec<u8>],
        position: usize,
        around: &Surroundings<'_>,
    ) -> Result<Word, Failure> {
        let text = &typed[position];
        let found = Slots::of_word(typed, position, &|name| around.offer.find(name).is_some());
        let slots = known_slots(text, &found, around.offer)?;
        let mut pieces = Vec::new();
        let mut start = 0;
        for escaped in found.all.iter().filter(|braces| braces.is_escaped()) {
            pieces.extend(Chunk::of(text, start..escaped.range.start - 1, &slots).0);
            start = escaped.range.start;
        }
        pieces.extend(Chunk::of(text, start..text.len(), &slots).0);
        Ok(Word::Argument(Chunk(pieces)))
    }

    fn code(text: &[u8], around: &Surroundings<'_>) -> Result<Word, Failure> {
        shell::check_depth(text).map_err(Failure::usage)?;
        let found = Slots::of_script(text, &|name| around.offer.find(name).is_some());
        let slots = known_slots(text, &found, around.offer)?;
        let masked = found.masked;
        if matches!(&slots[..], [only] if only.braces.range.len() == text.len()) {
            return Ok(Word::Argument(Chunk::of(text, 0..text.len(), &slots)));
        }
        let mut chunks = Vec::new();
        let mut start = 0;
        for slot in slots.iter().filter(|slot| around.has_groups && slot.placeholder.is_per_item())
        {
            if slot.braces.range.start >= start {
                let word = word_around(&masked, &slot.braces.range).ok_or_else(|| {
                    Failure::usage("-n and -X cannot repeat the word around a placeholder here")
                        .hint(
                            "give it a word of its own, as in 'for f in {}; do work \"$f\"; done'",
                        )
                })?;
                chunks.push(Chunk::of(text, start..word.start, &slots));
                start = word.end;
                chunks.push(Chunk::of(text, word, &slots));
            }
        }
        chunks.push(Chunk::of(text, start..text.len(), &slots));
        Ok(Word::Code(chunks))
    }

    /// Takes the word at this position of the command.
    fn with_uses_as_text(
        mut self,
        typed: &[Vec<u8>],
        position: usize,
        around: &Surroundings<'_>,
    ) -> Word {
        let (earlier, chunks) = match &mut self {
            Word::Argument(chunk) => (&typed[..position], std::slice::from_mut(chunk)),
            Word::Code(chunks) => (&[][..], &mut chunks[..]),
        };
        let text = &typed[position];
        for piece in chunks.iter_mut().flat_map(|chunk| &mut chunk.0) {
            let Piece::Value(slot) = piece else { continue };
            let before =
                [earlier, &[text[..slot.braces.range.start].to_vec()]].concat().join(&b' ');
            let after = String::from_utf8_lossy(&text[slot.braces.range.end..]);
            slot.is_used_as_text = around.uses_argument_as_text
                || path_texts::is_used_as_text(&String::from_utf8_lossy(&before), &after);
        }
        self
    }
}

impl Chunk {
    fn of(text: &[u8], range: Range<usize>, slots: &[Slot]) -> Chunk {
        let mut pieces = Vec::new();
        let mut start = range.start;
        for slot in slots.iter().filter(|slot| range.contains(&slot.braces.range.start)) {
            pieces.extend([
                Piece::Text(text[start..slot.braces.range.start].to_vec()),
                Piece::Value(slot.clone().into()),
            ]);
            start = slot.braces.range.end;
        }
        pieces.push(Piece::Text(text[start..range.end].to_vec()));
        pieces.retain(|piece| !matches!(piece, Piece::Text(text) if text.is_empty()));
        Chunk(pieces)
    }

    fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.0
            .iter()
            .filter_map(|piece| if let Piece::Value(slot) = piece { Some(&**slot) } else { None })
    }
}

impl Filled {
    pub(crate) fn byte_count(&self) -> usize {
        self.words.iter().map(|word| word.len() + 1).sum()
    }
}

impl Filling<'_> {
    fn repeat(&mut self, chunk: &Chunk) -> Result<Vec<Vec<u8>>, String> {
        let placeholders =
            || chunk.slots().map(|slot| slot.placeholder).filter(|it| it.is_per_item());
        if placeholders().next().is_none() {
            return self.fill(chunk, &Item::default());
        }
        // As in parallel, `-X x{}y` gives a word for each value of each source.
        let is_per_value =
            self.template.has_groups && placeholders().all(|it| it.field == Field::All);
        let mut texts = Vec::new();
        for item in self.items {
            if is_per_value {
                for value in item.split() {
                    texts.extend(self.fill(chunk, &value)?);
                }
            } else {
                texts.extend(self.fill(chunk, item)?);
            }
        }
        Ok(texts)
    }

    /// Returns one text, unless the chunk is an argument that only stands for several values.
    fn fill(&mut self, chunk: &Chunk, item: &Item) -> Result<Vec<Vec<u8>>, String> {
        let mut text = Vec::new();
        for piece in &chunk.0 {
            let slot = match piece {
                Piece::Value(slot) => slot,
                Piece::Text(literal) => {
                    text.extend(literal);
                    continue;
                }
            };
            let values =
                slot.placeholder.values(item, self.items, self.task_number, slot.follows_name);
            if slot.is_used_as_text && values != self.typed_values(slot, item) {
                let why = "the command cuts up or compares this path, but workers have it under another \
                           spelling; give relative items, or use --in-place on a shared disk";
                return Err(why.to_owned());
            }
            let starts = self.starts_of(slot, item, &values);
            self.needs_start |= starts.iter().any(Option::is_some);
            let values = Vec::from_iter(values.iter().map(|value| &**value));
            // This also refuses a value that another language would read as code.
            let spelled = slot.braces.spell(&values, &starts)?;
            if slot.braces.place.layers.is_empty() {
                let marked = |(value, start): (&&[u8], &Option<&str>)| {
                    Vec::from_iter(
                        start.map(|_| START_MARK).into_iter().chain(value.iter().copied()),
                    )
                };
                let arguments = Vec::from_iter(values.iter().zip(&starts).map(marked));
                if chunk.0.len() == 1 {
                    return Ok(arguments);
                }
                text.extend(arguments.join(&b' '));
                continue;
            }
            text.extend(spelled);
        }
        Ok(vec![text])
    }

    /// Returns for each value the variable that must precede it. An item that was absolute leads to its file
    /// from any folder.
    fn starts_of(
        &self,
        slot: &Slot,
        item: &Item,
        values: &[Cow<'_, [u8]>],
    ) -> Vec<Option<&'static str>> {
        if !self.template.changes_folder {
            return vec![None; values.len()];
        }
        let start = |(typed, value)| (typed != value).then_some(START_VARIABLE);
        self.typed_values(slot, item).iter().zip(values).map(start).collect()
    }

    /// Returns the values as the user has spelled them.
    fn typed_values<'a>(&'a self, slot: &Slot, item: &'a Item) -> Vec<Cow<'a, [u8]>> {
        slot.placeholder.values(item, self.items, self.task_number, true)
    }
}

pub(crate) fn for_bash(text: Vec<u8>) -> Vec<Vec<u8>> {
    vec![b"bash".to_vec(), b"-c".to_vec(), text]
}

/// Returns filled words as the user would type them.
pub(crate) fn line_of(words: &[Vec<u8>], is_text: bool) -> Vec<u8> {
    if is_text { words.last().cloned().unwrap_or_default() } else { shell::line_of(words) }
}

fn text_of(words: &[Vec<u8>], assignment_count: usize, may_have_marks: bool) -> Vec<u8> {
    let spell = |(position, word): (usize, &Vec<u8>)| {
        let assignment = if position < assignment_count { split_assignment(word) } else { None };
        let (name, value) = assignment.unwrap_or((b"", word));
        [name, &quoted_argument(value, may_have_marks)].concat()
    };
    Vec::from_iter(words.iter().enumerate().map(spell)).join(&b' ')
}

fn quoted_argument(value: &[u8], may_have_marks: bool) -> Vec<u8> {
    let pieces = value.split(|byte| may_have_marks && *byte == START_MARK);
    let quoted = Vec::from_iter(pieces.map(|piece| shell::line_of(&[piece.to_vec()])));
    quoted.join(format!(r#""${START_VARIABLE}/""#).as_bytes())
}

fn failure_of(Mistake { text, hint }: Mistake) -> Failure {
    Failure::usage(text).hint(hint)
}

/// Returns the placeholders of a word. Fails for other braces that are surely meant as one.
fn known_slots(text: &[u8], found: &Slots, offer: &Offer) -> Result<Vec<Slot>, Failure> {
    let mut slots = Vec::new();
    for braces in &found.all {
        let Braces { name, range, place, .. } = braces;
        let before = &found.masked[..range.start];
        let is_in_code = place.interpreter.is_some()
            || place.is(Quoting::Single)
            || place.is(Quoting::Unknown) && name != "%";
        // Programs have their own lines and indexes, and no flag of this run has offered them.
        let is_foreign =
            |it: &Placeholder| is_in_code && matches!(it.field, Field::Index | Field::Line);
        if let Some(placeholder) = offer.find(name).filter(|it| !is_foreign(it)) {
            command::refuse_ambiguous(braces).map_err(failure_of)?;
            let follows_name = ends_with_name(before);
            slots.push(Slot {
                braces: braces.clone(),
                placeholder,
                follows_name,
                is_used_as_text: false,
            });
            continue;
        }
        // Items without names leave nothing to misspell.
        if !offer.names.is_empty() && braces.is_surely_meant() {
            return Err(failure_of(command::unknown(name, offer.names.keys())));
        }
        if !is_in_code && !braces.is_escaped() {
            habits::refuse_look_alike(before, name, &text[range.end..])?;
        }
    }
    Ok(slots)
}

/// Returns true if a value behind this text goes on with a name, as in `out/{}` and `https://host{}`.
/// Behind a flag such as `-I` or a scheme such as `sqlite:///`, a path begins.
fn ends_with_name(text: &[u8]) -> bool {
    let text = Vec::from_iter(text.iter().copied().filter(|byte| !b"'\"".contains(byte)));
    let word =
        text.rsplit(|byte| shell::ends_word(*byte) || *byte == b'=').next().unwrap_or_default();
    match word.last() {
        Some(b'/') => word.iter().rfind(|byte| **byte != b'/') != Some(&b':'),
        last => last.is_some_and(u8::is_ascii_alphanumeric) && !word.starts_with(b"-"),
    }
}

/// Returns the word of the shell that contains `inner`, if a blank and another such word can follow it.
fn word_around(text: &[u8], inner: &Range<usize>) -> Option<Range<usize>> {
    let layers_at = |position: usize| Place::after(&text[..position]).layers;
    let is_break = |position: &usize| {
        shell::ends_word(text[*position]) && Place::after(&text[..*position]).is(Quoting::Bare)
    };
    let start = (0..inner.start).rfind(is_break).map_or(0, |position| position + 1);
    let mut end = (inner.end..text.len()).find(is_break).unwrap_or(text.len());
    // The last word of `sh -c '…'` ends before the quote.
    while layers_at(end) != layers_at(start) && b"'\"`".contains(&text[end - 1]) {
        end -= 1;
    }
    let touches_substitution = text[..start].ends_with(b")") || text[end..].starts_with(b"(");
    (layers_at(end) == layers_at(start) && !touches_substitution).then_some(start..end)
}

#[cfg(test)]
mod tests;
