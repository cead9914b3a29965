//! Turns the user's command and the items of a task into a program with its arguments.

use std::ops::Range;

use template::command::{self, Mistake};
use template::shell::{self, Place, Quoting, Reader, split_assignment};
use template::{Slot as Braces, Slots};
use terminal::failure::Failure;

use crate::command::habits;
use crate::command::placeholder::{Field, Item, Offer, Placeholder};

/// The commands of bash that are no programs.
pub(crate) const BUILT_IN: [&str; 14] = [
    ".", "cd", "command", "declare", "eval", "exec", "exit", "export", "let", "source", "time",
    "type", "ulimit", "umask",
];

#[derive(Debug)]
pub(crate) struct Template {
    words: Vec<Word>,
    form: Form,
    has_groups: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// The only word is text for bash.
    Text,
    /// Workers start the first word.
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
        habits::refuse_parameter_as_variable(typed, around.offer)?;
        let of = |words, form| Template { words, form, has_groups: around.has_groups };
        match typed {
            [] => return Ok(of(vec![Word::code(b"{}", around)?], Form::Text)),
            [text] => return Ok(of(vec![Word::code(text, around)?], Form::Text)),
            _ if around.is_quoted => {}
            _ => habits::refuse_syntax(typed, around.offer)?,
        }
        let mut words = Vec::new();
        for (position, text) in typed.iter().enumerate() {
            let word = match shell::reader_of(text, &typed[..position]) {
                Some(Reader::Shell) => Word::code(text, around)?,
                _ => Word::argument(typed, position, around)?,
            };
            words.push(word);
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
        let filling = Filling { template: self, items, task_number };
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
        let text = match self.form {
            Form::Program => return Ok(Filled { words, is_text: false }),
            Form::Words { assignment_count } => text_of(&words, assignment_count),
            Form::Text => words.join(&b' '),
        };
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
    fn repeat(&self, chunk: &Chunk) -> Result<Vec<Vec<u8>>, String> {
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
    fn fill(&self, chunk: &Chunk, item: &Item) -> Result<Vec<Vec<u8>>, String> {
        let mut text = Vec::new();
        for piece in &chunk.0 {
            let slot = match piece {
                Piece::Value(slot) => slot,
                Piece::Text(literal) => {
                    text.extend(literal);
                    continue;
                }
            };
            let values = slot.placeholder.values(item, self.items, self.task_number);
            let values = Vec::from_iter(values.iter().map(|value| &**value));
            // This also refuses a value that another language would read as code.
            let spelled = slot.braces.spell(&values)?;
            if slot.braces.place.layers.is_empty() {
                let arguments = Vec::from_iter(values.iter().map(|value| value.to_vec()));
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
}

pub(crate) fn for_bash(text: Vec<u8>) -> Vec<Vec<u8>> {
    vec![b"bash".to_vec(), b"-c".to_vec(), text]
}

/// Returns filled words as the user would type them.
pub(crate) fn line_of(words: &[Vec<u8>], is_text: bool) -> Vec<u8> {
    if is_text { words.last().cloned().unwrap_or_default() } else { shell::line_of(words) }
}

fn text_of(words: &[Vec<u8>], assignment_count: usize) -> Vec<u8> {
    let spell = |(position, word): (usize, &Vec<u8>)| {
        let assignment = if position < assignment_count { split_assignment(word) } else { None };
        let (name, value) = assignment.unwrap_or((b"", word));
        [name, &shell::line_of(&[value.to_vec()])].concat()
    };
    Vec::from_iter(words.iter().enumerate().map(spell)).join(&b' ')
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
            slots.push(Slot { braces: braces.clone(), placeholder });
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
