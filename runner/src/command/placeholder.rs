//! The placeholders of a command, and the items that fill them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use template::Part;

/// One combination of the values of all sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct Item {
    /// The values of `{1}`, `{2}` and so on.
    pub(crate) values: Vec<Vec<u8>>,
    /// The same, before `--colsep` has split them.
    pub(crate) unsplit: Vec<Vec<u8>>,
    /// The values of columns and parameters.
    pub(crate) named: Vec<Vec<u8>>,
}

/// The placeholders that the sources of items offer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offer {
    pub(crate) names: BTreeMap<String, Placeholder>,
    /// The highest number of a value. A higher one in braces is text, as in a regular expression.
    pub(crate) width: usize,
    /// True with `-X`, where a task has no fixed number of items through which numbers could count.
    pub(crate) counts_in_items: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Placeholder {
    pub(crate) field: Field,
    pub(crate) part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    All,
    /// It counts from 1 through all items of a task, and from -1 backwards.
    Numbered(isize),
    /// It counts so within each item.
    NumberedInItem(isize),
    /// Positions in the two lists of an item.
    Value(usize),
    Named(usize),
    TaskNumber,
    /// The task's `$REMUDA_INDEX`, which counts from 0.
    Index,
    /// All values of an item, with tabs between them.
    Line,
}

impl Item {
    pub(crate) fn of(value: Vec<u8>) -> Item {
        Item { values: vec![value], ..Item::default() }
    }

    pub(crate) fn with(&self, other: &Item) -> Item {
        Item {
            values: [&*self.values, &other.values].concat(),
            unsplit: [&*self.unsplit, &other.unsplit].concat(),
            named: [&*self.named, &other.named].concat(),
        }
    }

    /// Returns an item for each value of `{}`.
    pub(crate) fn split(&self) -> impl Iterator<Item = Item> {
        self.plain().iter().cloned().map(Item::of)
    }

    /// Returns the values of `{}`.
    pub(crate) fn plain(&self) -> &[Vec<u8>] {
        if self.values.is_empty() { &self.named } else { &self.values }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &[u8]> {
        self.values.iter().chain(&self.named).map(Vec::as_slice)
    }
}

impl Offer {
    /// Returns the placeholder that has this text between its braces.
    pub(crate) fn find(&self, text: &str) -> Option<Placeholder> {
        let numbered = if self.counts_in_items { Field::NumberedInItem } else { Field::Numbered };
        Part::readings(text).find_map(|(head, part)| {
            let field = match self.names.get(head) {
                Some(named) if part == Part::Whole => return Some(*named),
                Some(named) if named.part == Part::Whole => named.field,
                Some(_) => return None,
                None if head.is_empty() => Field::All,
                None if text == "#" => Field::TaskNumber,
                None if head == "index" => Field::Index,
                None if head == "line" => Field::Line,
                None => {
                    let is_offered =
                        |number: &isize| (1..=self.width).contains(&number.unsigned_abs());
                    numbered(head.parse().ok().filter(is_offered)?)
                }
            };
            Some(Placeholder { field, part })
        })
    }
}

impl Placeholder {
    /// Returns true if each item of a task gives it another value.
    pub(crate) fn is_per_item(self) -> bool {
        matches!(
            self.field,
            Field::All | Field::Line | Field::NumberedInItem(_) | Field::Named(_) | Field::Value(_)
        )
    }

    /// Returns the values for one of a task's `items`. A number beyond the last value gives none.
    pub(crate) fn values<'a>(
        self,
        item: &'a Item,
        items: &'a [Item],
        task_number: u64,
    ) -> Vec<Cow<'a, [u8]>> {
        let own = |value: &[u8]| vec![Cow::Owned(self.part.of(value).to_vec())];
        let value = match self.field {
            Field::TaskNumber => return own(task_number.to_string().as_bytes()),
            Field::Index => return own(task_number.saturating_sub(1).to_string().as_bytes()),
            Field::Line => return own(&Vec::from_iter(item.all()).join(&b'\t')),
            Field::All => {
                return item.plain().iter().map(|value| self.part.of(value).into()).collect();
            }
            Field::Value(position) => item.unsplit.get(position).or(item.values.get(position)),
            Field::NumberedInItem(number) => nth(item.plain().iter(), number),
            Field::Named(position) => item.named.get(position),
            Field::Numbered(number) => nth(items.iter().flat_map(Item::plain), number),
        };
        Vec::from_iter(value.map(|value| self.part.of(value).into()))
    }
}

fn nth<T>(mut values: impl DoubleEndedIterator<Item = T>, number: isize) -> Option<T> {
    let position = number.unsigned_abs() - 1;
    if number > 0 { values.nth(position) } else { values.nth_back(position) }
}
