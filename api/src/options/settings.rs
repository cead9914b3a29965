//! The options that are set for one job.

use std::collections::BTreeMap;

use proto::description::{ALL_CPUS, JobDescription, Noop, Options, Runtime};
use proto::sentence::Sentence;
use serde_json::{Value, json};

use super::declarations::{DECLARATIONS, Declaration, Described, Scope};
use super::kind::Kind;
use crate::error::{Error, Result};

/// The plain options of a job that are set. Its JSON has the fields of `POST /api/v1/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub(super) values: BTreeMap<&'static str, Value>,
    /// The key and the name of each item that flags gave twice. An upper layer may still replace it.
    pub(super) repeated: Vec<(&'static str, String)>,
}

impl Settings {
    /// Returns the options in which a description differs from the defaults.
    pub(crate) fn of(job: &JobDescription, options: &Options) -> Settings {
        let plain = (JobDescription::new(Runtime::Noop(Noop::default())), Options::default());
        let changed = |it: &Declaration| {
            let value = (it.load)(Described { job, options });
            let default = (it.load)(Described { job: &plain.0, options: &plain.1 });
            (value != default).then_some((it.key, value))
        };
        Settings { values: DECLARATIONS.iter().filter_map(changed).collect(), repeated: Vec::new() }
    }

    /// Returns the value of each flag that would give these options, with the flag.
    #[must_use]
    pub fn words(&self) -> Vec<(String, String)> {
        let words = |(it, value): (&'static Declaration, &Value)| {
            it.kind.to_words(value).into_iter().map(|word| (it.flag(), word))
        };
        self.entries().flat_map(words).collect()
    }

    /// Returns the flags of the limits that have another value in `other`.
    pub(crate) fn other_limits(&self, other: &Settings) -> Vec<String> {
        let differs = |it: &&Declaration| self.values.get(it.key) != other.values.get(it.key);
        let limits = DECLARATIONS.iter().filter(|it| it.scope == Scope::Limit);
        limits.filter(differs).map(Declaration::flag).collect()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&'static Declaration, &Value)> {
        DECLARATIONS.iter().filter_map(|it| Some((it, self.values.get(it.key)?)))
    }

    /// Sets an option, or adds items to it.
    pub(crate) fn give(&mut self, key: &'static str, value: Value) {
        let kind = Declaration::find(key).expect("the option is declared").kind;
        let value = match (kind, self.values.remove(key), value) {
            // A released job may have an item twice, and `--reuse` compares that.
            (Kind::Texts(_) | Kind::Registers, Some(Value::Array(older)), Value::Array(newer)) => {
                older.into_iter().chain(newer).collect()
            }
            (_, older, newer) => kind.merged(older.unwrap_or_default(), newer),
        };
        self.values.insert(key, value);
    }

    /// Takes over the options that are set in `newer`.
    pub(crate) fn merge(&mut self, newer: &Settings) {
        for (it, value) in newer.entries() {
            let older = self.values.remove(it.key).unwrap_or_default();
            self.values.insert(it.key, it.kind.merged(older, value.clone()));
            let replaced = it.kind.names(value);
            self.repeated.retain(|(key, name)| *key != it.key || !replaced.contains(name));
        }
        self.repeated.extend_from_slice(&newer.repeated);
    }

    /// Returns the CPUs in thousandths, if they are set.
    pub(crate) fn cpu_milli(&self) -> Option<u32> {
        serde_json::from_value(self.values.get("cpus")?.clone()).ok()
    }

    /// Returns true if the running tasks of the job itself are limited.
    pub(crate) fn has_own_cap(&self) -> bool {
        self.values.get("at_most").is_some_and(|it| Kind::Caps.names(it).contains(&String::new()))
    }

    /// Fails for repeated flags, and for values that the masters would read as "no limit".
    pub(crate) fn check(&self) -> Result<()> {
        if let Some((key, name)) = self.repeated.first() {
            let flag = Declaration::find(key).map(Declaration::flag).unwrap_or_default();
            let given = Sentence::option(&flag) + format!(" {name}").trim_end();
            return Err(Error::invalid(given + " is there twice").about(key));
        }
        let zeros = [
            ("cpus", "a task takes from 0.001 to 4,000,000 CPUs"),
            ("mem", "a memory limit is at least 1 byte"),
        ];
        let found = zeros
            .into_iter()
            .find(|(key, _)| self.values.get(key).is_some_and(|it| it == 0 || it[0] == 0));
        found.map_or(Ok(()), |(key, text)| Err(Error::invalid(text).about(key)))
    }

    /// Stores the options in a description, on top of those that it has.
    #[doc(hidden)]
    pub fn apply(&self, job: &mut JobDescription, options: &mut Options) {
        for (it, value) in self.entries() {
            let merged = it.kind.merged((it.load)(Described { job, options }), value.clone());
            (it.store)(Described { job, options }, merged);
        }
    }
}

/// The resources and limits of tasks, for a [`Command`](crate::Command) or a
/// [`Retry`](crate::Retry). A limit that you do not set keeps its value.
///
/// ```
/// let mut limits = remuda::Limits::new();
/// limits.cpus(4.0).memory(8 << 30).resource("gpu", 1).at_most(20);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Limits {
    pub(crate) settings: Settings,
}

impl Limits {
    /// Creates limits that change nothing.
    #[must_use]
    pub fn new() -> Limits {
        Limits::default()
    }

    /// Returns the limits that are set.
    #[doc(hidden)]
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Lets each task have its worker to itself.
    pub fn all_cpus(&mut self) -> &mut Limits {
        self.settings.give("cpus", json!(ALL_CPUS));
        self
    }

    /// Lets each task need an amount of a named resource, such as `gpu`.
    pub fn resource(&mut self, name: impl Into<String>, amount: u64) -> &mut Limits {
        self.settings.give("resources", json!({ name.into(): amount }));
        self
    }

    /// Runs at most this many tasks of the job at once.
    pub fn at_most(&mut self, count: u64) -> &mut Limits {
        self.at_most_named("", count)
    }

    /// Runs at most this many tasks at once, of all jobs that use this name.
    pub fn at_most_named(&mut self, name: impl Into<String>, count: u64) -> &mut Limits {
        self.settings.give("at_most", json!([(name.into(), count)]));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the value of a flag that no option of this kind has by default.
    fn sample(kind: Kind) -> String {
        match kind {
            Kind::Switch => "true".into(),
            Kind::Whole { most, .. } => most.to_string(),
            Kind::Cpus => "0.25".into(),
            Kind::Sizes | Kind::Registers => "4096".into(),
            Kind::Time | Kind::TimeOrZero => "1.5s".into(),
            Kind::Texts(_) | Kind::Amounts | Kind::Caps => "a=2".into(),
        }
    }

    #[test]
    fn each_option_survives_a_description_and_json() {
        for it in DECLARATIONS {
            let mut settings = Settings::default();
            let word = sample(it.kind);
            settings.give(it.key, it.kind.of_word(&word).unwrap());
            let mut job = JobDescription::new(Runtime::Noop(Noop::default()));
            let mut options = Options::default();
            settings.apply(&mut job, &mut options);
            assert_eq!(Settings::of(&job, &options), settings);
            assert_eq!(serde_json::from_value::<Settings>(json!(settings)).unwrap(), settings);
            let shown = if it.kind == Kind::Switch { String::new() } else { word };
            assert_eq!(settings.words(), [(it.flag(), shown)]);
        }
    }

    #[test]
    fn a_newer_layer_replaces_values_and_adds_items() {
        let read = |json| serde_json::from_value::<Settings>(json).unwrap();
        let mut settings = read(json!({
            "hold": true, "retries": 1, "outputs": ["a", "b"], "at_most": {"": 1, "x": 2},
            "resources": {"gpu": 1, "disk": 1},
        }));
        settings.merge(&read(
            json!({"hold": false, "outputs": ["a"], "at_most": 3, "resources": {"gpu": 2}}),
        ));
        let wanted = json!({
            "hold": false, "retries": 1, "outputs": ["b", "a"], "at_most": {"": 3, "x": 2},
            "resources": {"gpu": 2, "disk": 1},
        });
        assert_eq!(json!(settings), wanted);
    }
}
