//! The JSON of the declared options, for HTTP, Python and the views.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use super::declarations::{DECLARATIONS, Declaration, Scope};
use super::settings::{Limits, Settings};
use crate::error::{Error, Result};

/// Checks the value of one field, and returns it in its usual form.
pub fn checked(key: &str, given: &Value) -> Result<Value, String> {
    let kind = Declaration::find(key).ok_or("there is no such option")?.kind;
    kind.of_json(given).map(|stored| kind.to_json(&stored))
}

impl Settings {
    /// Takes the declared fields out of an object. A null that is the default sets nothing.
    #[doc(hidden)]
    pub fn take_from(fields: &mut Map<String, Value>) -> Result<Settings> {
        take(fields, DECLARATIONS.iter())
    }
}

impl Limits {
    /// Works like [`Settings::take_from`].
    #[doc(hidden)]
    pub fn take_from(fields: &mut Map<String, Value>) -> Result<Limits> {
        take(fields, limits()).map(|settings| Limits { settings })
    }
}

fn limits() -> impl Iterator<Item = &'static Declaration> {
    DECLARATIONS.iter().filter(|it| it.scope == Scope::Limit)
}

fn take(
    fields: &mut Map<String, Value>,
    wanted: impl Iterator<Item = &'static Declaration>,
) -> Result<Settings> {
    let mut settings = Settings::default();
    for it in wanted {
        let is_default = |given: &Value| given.is_null() && it.kind.schema()["default"].is_null();
        if let Some(given) = fields.remove(it.key).filter(|it| !is_default(it)) {
            let wrong = |why| Error::invalid(format!("{}: {why}", it.key)).about(it.key);
            settings.give(it.key, it.kind.of_json(&given).map_err(wrong)?);
        }
    }
    Ok(settings)
}

impl Serialize for Settings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.entries().map(|(it, value)| (it.key, it.kind.to_json(value))))
    }
}

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Settings, D::Error> {
        let mut fields = Map::deserialize(deserializer)?;
        let settings = Settings::take_from(&mut fields).map_err(serde::de::Error::custom)?;
        let unknown = |key| serde::de::Error::custom(format!("there is no option {key:?}"));
        fields.keys().next().map_or(Ok(settings), |key| Err(unknown(key)))
    }
}

fn schema(all: impl Iterator<Item = &'static Declaration>) -> Schema {
    let property = |it: &Declaration| {
        let mut schema = it.kind.schema();
        schema["description"] = it.help().into();
        (it.key.to_owned(), schema)
    };
    json_schema!({ "type": "object", "properties": Map::from_iter(all.map(property)) })
}

impl JsonSchema for Settings {
    fn schema_name() -> Cow<'static, str> {
        "Settings".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema(DECLARATIONS.iter())
    }
}

impl JsonSchema for Limits {
    fn schema_name() -> Cow<'static, str> {
        "Limits".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        schema(limits())
    }
}
