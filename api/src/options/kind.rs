//! The kinds of values that options take.
//!
//! A *stored* value is the JSON of a field of the description, such as thousandths of a CPU.

use node::units;
use proto::description::ALL_CPUS;
use serde_json::{Map, Value, json};

/// The kind of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Switch,
    Whole {
        least: i128,
        most: i128,
    },
    Cpus,
    /// A size, and a larger one or 0.
    Sizes,
    Time,
    TimeOrZero,
    /// A list. The word stands for an item in the help.
    Texts(&'static str),
    Registers,
    /// Amounts by name.
    Amounts,
    /// Limits on running tasks by name, in the order in which they were given. The job's own has an
    /// empty name.
    Caps,
}

type Parsed = Result<Value, String>;

impl Kind {
    /// Returns true if each flag adds an item.
    pub(crate) fn is_repeatable(self) -> bool {
        matches!(self, Kind::Texts(_) | Kind::Registers | Kind::Amounts | Kind::Caps)
    }

    /// Returns the word that stands for a flag's value in the help.
    pub(super) fn value_name(self) -> &'static str {
        match self {
            Kind::Switch | Kind::Whole { .. } | Kind::Cpus => "N",
            Kind::Sizes => "SIZE",
            Kind::Time | Kind::TimeOrZero => "DURATION",
            Kind::Texts(name) => name,
            Kind::Registers => "ADDR",
            Kind::Amounts => "NAME[=N]",
            Kind::Caps => "[NAME=]N",
        }
    }

    /// Returns the schema of the JSON that [`Kind::of_json`] takes.
    pub(super) fn schema(self) -> Value {
        let amount = json!({ "type": "integer", "format": "uint64", "minimum": 0 });
        let (types, mut schema) = match self {
            Kind::Switch => (vec!["boolean"], json!({ "default": false })),
            Kind::Whole { least, most } => {
                let bits = 128 - (most - least.min(0)).leading_zeros();
                let bits = bits.next_power_of_two().max(8);
                // As released, an unsigned number has the bound of its type here.
                let (sign, most) = if least < 0 { ("", most) } else { ("u", (1 << bits) - 1) };
                let format = format!("{sign}int{bits}");
                let default = (least > 0).then_some(0);
                let range = json!({ "format": format, "minimum": least.min(0), "maximum": most, "default": default });
                (vec!["integer"], range)
            }
            Kind::Cpus | Kind::Time | Kind::TimeOrZero => {
                (vec!["number", "string"], json!({ "format": "double" }))
            }
            Kind::Sizes => (vec!["integer", "string"], amount),
            Kind::Texts(_) => {
                (vec!["array"], json!({ "items": { "type": "string" }, "default": [] }))
            }
            Kind::Registers => (vec!["array"], json!({ "items": amount, "default": [] })),
            Kind::Amounts => {
                (vec!["object"], json!({ "additionalProperties": amount, "default": {} }))
            }
            Kind::Caps => {
                let both =
                    json!({ "format": "uint64", "minimum": 0, "additionalProperties": amount });
                (vec!["integer", "object"], both)
            }
        };
        schema["default"] = schema["default"].take();
        schema["type"] = match schema["default"] {
            Value::Null => types.into_iter().chain(["null"]).collect(),
            _ => types[0].into(),
        };
        schema
    }

    /// Parses the value of one flag.
    pub(super) fn of_word(self, word: &str) -> Parsed {
        Ok(match self {
            Kind::Switch => json!(word == "true"),
            Kind::Whole { least, most } => within(word.parse().ok(), least, most)?,
            Kind::Cpus if word == "all" => json!(ALL_CPUS),
            Kind::Cpus => cpu_milli(units::scaled(word, 1_000))?,
            Kind::Sizes => sizes(word)?,
            Kind::Time => json!(units::duration(word)?),
            Kind::TimeOrZero => json!(units::duration_or_zero(word)?),
            Kind::Texts(_) => json!([word]),
            Kind::Registers => json!([units::register(word)?]),
            Kind::Amounts => {
                let (name, amount) = units::resource(word)?;
                json!({ name: amount })
            }
            Kind::Caps => {
                let (name, most) = word.split_once('=').unwrap_or(("", word));
                let most = most.parse::<u64>().ok().filter(|it| *it > 0);
                json!([(name, most.ok_or("expected a number from 1, as in 20 or matlab=5")?)])
            }
        })
    }

    /// Parses the value of a field. Numbers are CPUs, bytes and seconds.
    pub(super) fn of_json(self, given: &Value) -> Parsed {
        let scaled =
            |unit: f64| given.as_f64().filter(|it| *it >= 0.0).map(|it| (it * unit).round() as u64);
        let are_amounts = |all: &Map<String, Value>| all.values().all(Value::is_u64);
        match (self, given) {
            (Kind::Cpus | Kind::Sizes | Kind::Time | Kind::TimeOrZero, Value::String(word)) => {
                self.of_word(word)
            }
            (Kind::Switch, Value::Bool(_)) => Ok(given.clone()),
            (Kind::Switch, _) => Err("expected true or false".into()),
            // Where a flag begins at 1, a program may write 0 for the default.
            (Kind::Whole { least, most }, _) => {
                within(given.as_number().and_then(|it| it.as_i128()), least.min(0), most)
            }
            (Kind::Cpus, _) => cpu_milli(scaled(1e3)),
            (Kind::Sizes, _) => {
                self.of_word(&given.as_u64().map_or(String::new(), |it| it.to_string()))
            }
            (Kind::Time | Kind::TimeOrZero, _) => {
                let micros = scaled(1e6).filter(|it| *it > 0 || self == Kind::TimeOrZero);
                micros
                    .map(Value::from)
                    .ok_or("expected seconds above 0, or a text such as 1h30m".into())
            }
            (Kind::Texts(_), Value::Array(all)) if all.iter().all(Value::is_string) => {
                Ok(given.clone())
            }
            (Kind::Texts(_), _) => Err("expected a list of texts".into()),
            (Kind::Registers, Value::Array(all)) if all.iter().all(Value::is_u64) => {
                Ok(given.clone())
            }
            (Kind::Registers, _) => Err("expected a list of addresses".into()),
            (Kind::Amounts, Value::Object(all)) if are_amounts(all) => Ok(given.clone()),
            (Kind::Amounts, _) => {
                Err(r#"expected whole numbers by name, such as {"gpu": 1}"#.into())
            }
            (Kind::Caps, _) if given.is_u64() => Ok(json!([("", given)])),
            (Kind::Caps, Value::Object(all)) if are_amounts(all) => Ok(json!(Vec::from_iter(all))),
            (Kind::Caps, _) => Err(r#"expected a whole number, or such as {"matlab": 5}"#.into()),
        }
    }

    /// Returns the JSON for which [`Kind::of_json`] gives this stored value.
    pub(super) fn to_json(self, stored: &Value) -> Value {
        let divided = |unit: f64| json!(stored.as_f64().map(|it| it / unit));
        match self {
            Kind::Cpus if *stored == ALL_CPUS => json!("all"),
            Kind::Cpus => divided(1e3),
            Kind::Sizes if stored[1] == 0 => stored[0].clone(),
            Kind::Sizes => json!(format!("{},{}", stored[0], stored[1])),
            Kind::Time | Kind::TimeOrZero => divided(1e6),
            Kind::Caps => items(stored).iter().map(|it| (name_of(it), it[1].clone())).collect(),
            _ => stored.clone(),
        }
    }

    /// Returns the values of the flags that give this stored value.
    pub(super) fn to_words(self, stored: &Value) -> Vec<String> {
        let word = |it: &Value| it.as_str().map_or(it.to_string(), str::to_owned);
        match (self, self.to_json(stored)) {
            (Kind::Switch, _) => vec![String::new()],
            (Kind::Time | Kind::TimeOrZero, seconds) => {
                vec![format!("{}s", seconds.as_f64().unwrap_or_default())]
            }
            (_, Value::Array(all)) => all.iter().map(word).collect(),
            (_, Value::Object(all)) => all
                .iter()
                .map(|(name, it)| format!("{name}={it}").trim_start_matches('=').into())
                .collect(),
            (_, one) => vec![word(&one)],
        }
    }

    /// Returns `newer` on top of `older`. Items add up; of two with one name, the newer counts.
    pub(super) fn merged(self, older: Value, newer: Value) -> Value {
        match (older, newer) {
            (Value::Object(older), Value::Object(newer)) => {
                older.into_iter().chain(newer).collect()
            }
            (Value::Array(mut older), Value::Array(newer)) if self != Kind::Sizes => {
                let is_same = |a: &Value, b: &Value| a == b || self == Kind::Caps && a[0] == b[0];
                older.retain(|old| !newer.iter().any(|new| is_same(old, new)));
                older.into_iter().chain(newer).collect()
            }
            (_, newer) => newer,
        }
    }

    /// Returns the names in a stored value that must not be given twice.
    pub(super) fn names(self, stored: &Value) -> Vec<String> {
        match (self, stored) {
            (Kind::Amounts, Value::Object(all)) => all.keys().cloned().collect(),
            (Kind::Caps, _) => items(stored).iter().map(name_of).collect(),
            _ => Vec::new(),
        }
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn name_of(cap: &Value) -> String {
    cap[0].as_str().unwrap_or_default().to_owned()
}

fn within(number: Option<i128>, least: i128, most: i128) -> Parsed {
    let number = number.filter(|it| (least..=most).contains(it));
    number.map(|it| json!(it)).ok_or(format!("expected a whole number from {least} to {most}"))
}

fn sizes(word: &str) -> Parsed {
    // A few digits before a comma are part of a number, as in 1,5G.
    let is_size = |first: &str| first.len() > 3 || !first.bytes().all(|it| it.is_ascii_digit());
    let Some((first, second)) = word.split_once(',').filter(|it| is_size(it.0)) else {
        return Ok(json!([units::bytes(word)?, 0]));
    };
    if second.contains(',') {
        return Err("expected at most two sizes, as in 4G,32G".into());
    }
    match [units::bytes(first.trim())?, units::bytes(second.trim())?] {
        [first, second] if first < second => Ok(json!([first, second])),
        _ => Err("the second size must be above the first, as in 4G,32G".into()),
    }
}

fn cpu_milli(milli: Option<u64>) -> Parsed {
    match milli.and_then(|it| u32::try_from(it).ok()) {
        Some(0) => Err("a task takes at least a thousandth of a CPU: 0.001".into()),
        Some(milli) => Ok(json!(milli)),
        None => Err("expected a number of CPUs, such as 2 or 0.5".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_read_in_thousandths() {
        for (text, milli) in [("1", 1000), ("0.5", 500), ("2.25", 2250), ("0.001", 1)] {
            assert_eq!(Kind::Cpus.of_word(text), Ok(json!(milli)), "{text}");
        }
        for text in ["", "0", "0.0001", "-1", "x", "1e3", ".5", "5.", "5000000", "1.5.2"] {
            assert!(Kind::Cpus.of_word(text).is_err(), "{text}");
        }
    }
}
