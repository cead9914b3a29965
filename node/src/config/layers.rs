//! The values of a file, the environment and the flags, each with its origin. `figment` merges them, and reads
//! text as the type of its setting.

use std::path::{Path, PathBuf};

use figment::Figment;
use figment::error::Kind;
use figment::providers::Serialized;
use figment::value::{Dict, Empty, Value};
use serde::de::{DeserializeOwned, Error, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use toml::de::{DeTable, DeValue};

use super::error::ConfigError;
use super::origin::Origin;

/// Values in the order in which they override each other.
#[derive(Clone, Debug, Default)]
pub(super) struct Layers {
    file: Option<PathBuf>,
    entries: Vec<Entry>,
}

/// A value, or an empty table before the values in it.
#[derive(Clone, Debug)]
struct Entry {
    path: Vec<String>,
    value: Value,
    origin: Origin,
}

impl Layers {
    /// Starts with an empty table for each field of `T`, so that an error names the key that is missing in it.
    pub(super) fn with_tables_of<T: DeserializeOwned>() -> Layers {
        let mut layers = Layers::default();
        if let Err(error) = T::deserialize(FieldProbe)
            && let Kind::UnknownField(_, tables) = error.kind
        {
            for table in tables {
                layers.set(table, Dict::new().into(), Origin::Default);
            }
        }
        layers
    }

    /// Adds the values of a TOML file, or returns all errors in its syntax.
    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), Vec<ConfigError>> {
        let text = crate::text::read(path)
            .map_err(|source| vec![ConfigError::Read { path: path.to_owned(), source }])?;
        let (table, mut errors) = DeTable::parse_recoverable(&text);
        if errors.is_empty() {
            let origin_at = |offset: usize| {
                let line = text[..offset].matches('\n').count() + 1;
                Origin::File { path: path.to_owned(), line }
            };
            errors.extend(self.add_table(&[], table.get_ref(), &origin_at).err());
        }
        self.file = Some(path.to_owned());
        let syntax_error = |error: &toml::de::Error| {
            let offset = error.span().map_or(0, |span| span.start);
            let (line, text) = crate::text::explain_syntax(&text, offset, error.message());
            ConfigError::Syntax { path: path.to_owned(), line, text }
        };
        if errors.is_empty() { Ok(()) } else { Err(errors.iter().map(syntax_error).collect()) }
    }

    /// The provider of `figment` for TOML would not tell the line of a key.
    fn add_table(
        &mut self,
        parent: &[String],
        table: &DeTable<'_>,
        origin_at: &dyn Fn(usize) -> Origin,
    ) -> Result<(), toml::de::Error> {
        for (key, value) in table {
            let path = [parent, &[key.get_ref().to_string()]].concat();
            let origin = origin_at(key.span().start);
            if let DeValue::Table(inner) = value.get_ref() {
                self.entries.push(Entry { path: path.clone(), value: Dict::new().into(), origin });
                self.add_table(&path, inner, origin_at)?;
            } else {
                let value = Deserialize::deserialize(value.clone().into_deserializer())?;
                self.entries.push(Entry { path, value, origin });
            }
        }
        Ok(())
    }

    /// Adds the text of a variable or a flag. An empty one unsets an optional setting.
    pub(super) fn add_text(&mut self, key: &str, text: &str, origin: Origin) {
        let value = if text.trim().is_empty() { Empty::None.into() } else { text.into() };
        self.set(key, value, origin);
    }

    pub(super) fn set(&mut self, key: &str, value: Value, origin: Origin) {
        self.entries.push(Entry {
            path: key.split('.').map(String::from).collect(),
            value,
            origin,
        });
    }

    /// Removes a value, or a table with all that is in it.
    pub(super) fn remove(&mut self, key: &str) {
        let is_below = |entry: &Entry| {
            (1..=entry.path.len()).any(|depth| entry.path[..depth].join(".") == key)
        };
        self.entries.retain(|entry| !is_below(entry));
    }

    pub(super) fn has_table(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.path == [name])
    }

    /// Iterates over the keys of the values. If one comes twice, the later origin holds.
    pub(super) fn origins(&self) -> impl Iterator<Item = (String, Origin)> {
        let values = self.entries.iter().filter(|entry| entry.value.as_dict().is_none());
        values.map(|entry| (entry.path.join("."), entry.origin.clone()))
    }

    pub(super) fn extract<T: DeserializeOwned>(&mut self) -> Result<T, ConfigError> {
        let figment = self.entries.iter().fold(Figment::new(), |figment, entry| {
            let within = |value, key: &String| Dict::from_iter([(key.clone(), value)]).into();
            figment
                .merge(Serialized::defaults(entry.path.iter().rfold(entry.value.clone(), within)))
        });
        let error = match figment.extract_lossy() {
            Ok(settings) => return Ok(settings),
            Err(error) => error,
        };
        if let Kind::MissingField(field) = &error.kind {
            let key = [&error.path[..], &[field.to_string()]].concat().join(".");
            return Err(ConfigError::missing(key, self.file.clone()));
        }
        // Of equally long paths, this takes the last.
        let entries = self.entries.iter_mut().filter(|entry| error.path.starts_with(&entry.path));
        match entries.max_by_key(|entry| entry.path.len()) {
            // The setting is not optional, so it gets the empty text.
            Some(Entry { value: value @ Value::Empty(..), .. }) => {
                *value = "".into();
                self.extract()
            }
            Some(Entry { path, origin, .. }) => {
                Err(ConfigError::value(origin.clone(), path.join("."), &error.kind))
            }
            None => Err(ConfigError::value(Origin::Default, error.path.join("."), &error.kind)),
        }
    }
}

/// Fails with an error that lists the fields of a struct, which serde tells only to a deserializer.
struct FieldProbe;

impl<'de> Deserializer<'de> for FieldProbe {
    type Error = figment::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, figment::Error> {
        Err(Error::custom("no struct"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, figment::Error> {
        Err(Error::unknown_field("", fields))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        option unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier
        ignored_any
    }
}
