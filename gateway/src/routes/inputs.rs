//! The queries and bodies that several routes take.
//!
//! Every query and body refuses unknown fields, so that a misspelled filter never selects everything.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use remuda::{Limits, Settings, Source};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::problem::{self, Code, Problem};

/// It is below the 60 s after which nginx gives up.
const USUAL_WAIT: Duration = Duration::from_secs(50);
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Nothing {}

/// A body with fields of its own, and with declared options.
pub(super) struct WithOptions<T, O>(pub(super) T, pub(super) O);

/// The declared options that a body takes.
pub(super) trait Declared: JsonSchema + Sized {
    fn take_from(fields: &mut Map<String, Value>) -> remuda::Result<Self>;
}

impl Declared for Settings {
    fn take_from(fields: &mut Map<String, Value>) -> remuda::Result<Settings> {
        Settings::take_from(fields)
    }
}

impl Declared for Limits {
    fn take_from(fields: &mut Map<String, Value>) -> remuda::Result<Limits> {
        Limits::take_from(fields)
    }
}

/// With serde's `flatten`, unknown fields would pass.
impl<'de, T: DeserializeOwned + JsonSchema, O: Declared> Deserialize<'de> for WithOptions<T, O> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = deserializer.deserialize_map(Fields)?;
        let options = O::take_from(&mut fields).map_err(D::Error::custom)?;
        let own = T::deserialize(&fields).map_err(|error| {
            let schema = schemars::schema_for!(Self);
            let known =
                schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default();
            let names = Vec::from_iter(known.keys().map(|it| format!("`{it}`"))).join(", ");
            match fields.keys().find(|it| !known.contains_key(*it)) {
                Some(name) => {
                    D::Error::custom(format!("unknown field `{name}`, expected one of {names}"))
                }
                None => D::Error::custom(error),
            }
        });
        Ok(WithOptions(own?, options))
    }
}

/// Reads an object, and refuses a field that is there twice.
struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut given: A) -> Result<Self::Value, A::Error> {
        let mut fields = Map::new();
        while let Some((name, value)) = given.next_entry::<String, Value>()? {
            if fields.insert(name.clone(), value).is_some() {
                return Err(A::Error::custom(format!("duplicate field `{name}`")));
            }
        }
        Ok(fields)
    }
}

impl<T: JsonSchema, O: Declared> JsonSchema for WithOptions<T, O> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        let options = O::json_schema(generator);
        let declared = options.get("properties").and_then(Value::as_object).cloned();
        if let Some(Value::Object(own)) = schema.get_mut("properties") {
            own.extend(declared.unwrap_or_default());
        }
        schema
    }
}

/// Parses the time after which a wait is answered with 408.
pub(super) fn timeout(text: Option<&str>) -> problem::Result<Duration> {
    Ok(text.map_or(Ok(USUAL_WAIT), |it| duration("timeout", it))?.min(LONGEST_WAIT))
}

pub(super) fn duration(name: &str, text: &str) -> problem::Result<Duration> {
    Ok(node::units::duration(text)
        .map_err(|rule| Code::Invalid.because(format!("{name}: {rule}")))?
        .to_std())
}

/// Checks the `limit` of a list.
pub(super) fn page_size(limit: Option<u32>) -> problem::Result<u32> {
    let size = Some(limit.unwrap_or(100)).filter(|it| (1..=1_000).contains(it));
    size.ok_or_else(|| Code::Invalid.because("the limit is from 1 to 1000"))
}

pub(super) fn stored(text: &str) -> problem::Result<Source> {
    let hint = "upload it first with PUT /api/v1/names/NAME, and write name:NAME";
    text.parse().map_err(|error| Problem::from(error).hint(hint))
}
