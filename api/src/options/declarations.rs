//! The table of plain options. `CONTRIBUTING.md` has the recipe for a new one.

use proto::description::{JobDescription, Options};
use proto::limits::REPLICAS;
use serde_json::Value;

use super::kind::Kind;

pub(crate) const TASKS: &str = "Tasks";
pub(crate) const FILES: &str = "Program and files";
pub(crate) const ORDER: &str = "Order and failures";
const LIMITS: &str = "Resources and limits";

const COUNT: Kind = Kind::Whole { least: 0, most: u32::MAX as i128 };

/// The jobs that take an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Every job. A retry may change it.
    Limit,
    /// Every job.
    Job,
    /// Programs, but not the calls of Python functions.
    Command,
}

/// All that front ends know about an option.
#[derive(Debug)]
pub(crate) struct Declaration {
    /// The field in HTTP, and the keyword in Python.
    pub(crate) key: &'static str,
    pub(crate) kind: Kind,
    pub(crate) scope: Scope,
    /// The method in Rust.
    pub(crate) method: &'static str,
    pub(super) heading: &'static str,
    /// The lines of its comment.
    comment: &'static str,
    /// The default in words, or an empty text.
    pub(super) default: &'static str,
    pub(super) load: fn(Described<&JobDescription, &Options>) -> Value,
    pub(super) store: fn(Described<&mut JobDescription, &mut Options>, Value),
}

/// The two parts of a job's description.
pub(super) struct Described<J, O> {
    pub(super) job: J,
    pub(super) options: O,
}

impl Declaration {
    pub(crate) fn find(key: &str) -> Option<&'static Declaration> {
        DECLARATIONS.iter().find(|it| it.key == key)
    }

    /// Returns the flag without its dashes, which is also the key in a job file. A flag that is
    /// repeated for each item has the singular.
    pub(crate) fn flag(&self) -> String {
        let singular = if self.kind.is_repeatable() { self.key.strip_suffix('s') } else { None };
        singular.unwrap_or(self.key).replace('_', "-")
    }

    /// Returns the description for people, with the default.
    pub(crate) fn help(&self) -> String {
        match self.default {
            "" => self.comment.trim().to_owned(),
            default => format!("{} [default: {default}]", self.comment.trim()),
        }
    }
}

/// Declares options as `KEY: KIND, default "WORDS" => FIELD, METHOD(TYPE);`. A method without a type
/// is written by hand. `FIELD & FIELD` stores a pair.
macro_rules! declare {
    ($($scope:ident under $heading:ident {$(
        $(#[doc = $comment:literal])+
        $key:ident: $kind:expr $(, default $default:literal)?
            => $part:ident.$field:ident $(& $other:ident.$second:ident)?, $method:ident$(($value:ty))?;
    )+})+) => {
        pub(crate) static DECLARATIONS: &[Declaration] = &[$($(Declaration {
            key: stringify!($key),
            kind: $kind,
            scope: Scope::$scope,
            method: stringify!($method),
            heading: $heading,
            comment: concat!($($comment),+),
            default: concat!($($default)?),
            load: |it| serde_json::json!((&it.$part.$field $(, &it.$other.$second)?)),
            store: |it, value| {
                (it.$part.$field $(, it.$other.$second)?) =
                    serde_json::from_value(value).expect("the kind suits the field");
            },
        },)+)+];

        /// Passes each option to the macro of `methods.rs`.
        macro_rules! all_methods {
            () => {$($(methods! {
                $scope, concat!($($comment,)+ "." $(, " Default: ", $default, ".")?), $key, $method $(, $value)?
            })+)+};
        }
        pub(crate) use all_methods;
    };
}

declare! {
    Job under TASKS {
        /// Give tasks this secret as a variable; see `remuda secret`
        secrets: Kind::Texts("NAME") => options.secrets, secret;
        /// Let tasks use a closed cluster in your name, for example to submit jobs
        access: Kind::Switch => options.has_access, access(bool);
    }
    Command under FILES {
        /// Also keep the files in the task's working folder that match this pattern
        outputs: Kind::Texts("GLOB") => job.outputs, output;
        /// Of the files that match such a pattern, keep only those that the task has made or changed
        only_changed: Kind::Switch => options.keeps_only_changed, only_changed(bool);
        /// Refuse an {input:NAME} in arguments that names no input; one that does is always its path
        input_paths: Kind::Switch => options.fills_inputs, input_paths(bool);
        /// Let each task change its inputs; the changes are private and end with the task
        writable_inputs: Kind::Switch => job.writable_inputs, writable_inputs(bool);
        /// Keep each task's working folder on its worker
        keep_scratch: Kind::Switch => job.keep_scratch, keep_scratch(bool);
        /// Save checkpoints unasked, at the interval and after a stop; for programs that write their own
        /// restart files
        autosave: Kind::Switch => options.autosaves, autosave(bool);
        /// A register that tasks use; they prefer a machine with a copy of it
        registers: Kind::Registers => job.registers, near_register;
    }
    Job under FILES {
        /// Number of storage nodes that keep a copy of the uploads and outputs
        replicas: Kind::Whole { least: 1, most: REPLICAS as i128 }, default "the cluster's"
            => job.replica_count, replicas(u8);
    }
    Job under ORDER {
        /// Start no task before the job is released
        hold: Kind::Switch => job.is_held, hold(bool);
        /// Jobs with a higher priority start first
        priority: Kind::Whole { least: i32::MIN as i128, most: i32::MAX as i128 }, default "0"
            => job.priority, priority(i32);
        /// Stop running tasks, and queue them again, if a job with a higher priority needs the room
        preemptible: Kind::Switch => options.is_preemptible, preemptible(bool);
        /// Stop the job when more than this many tasks have failed
        max_fails: Kind::Whole { least: 0, most: u64::MAX as i128 }, default "never"
            => job.max_fails, max_fails(u64);
        /// Fail a task after its worker has died this often while running it
        max_crashes: COUNT, default "5" => job.max_crashes, max_crashes(u32);
    }
    Limit under LIMITS {
        /// CPUs for each task, from 0.001 on; with `all`, a task is alone on its worker
        cpus: Kind::Cpus, default "1" => job.cpu_milli, cpus(f64);
        /// Memory limit of a task, in bytes or such as 512M or 4G; a task that exceeds it is killed; with
        /// two sizes, as in 4G,32G, it then runs again with the second
        mem: Kind::Sizes, default "none" => job.memory_bytes & options.second_memory_bytes, memory;
        /// A GPU, amount or label that a task needs, such as gpu=1 or a100
        resources: Kind::Amounts => job.resources, resource;
        /// Time limit of each attempt, such as 90s or 1h30m
        time_limit: Kind::Time, default "none" => job.time_limit, time_limit(Duration);
        /// Start a task only on a worker that has this much time left
        time_request: Kind::Time, default "the time limit; with checkpoints, two intervals"
            => options.time_request, time_request(Duration);
        /// Time between SIGTERM and SIGKILL of a program, at the time limit or a cancellation
        grace: Kind::TimeOrZero, default "10s" => options.grace, grace(Duration);
        /// Let tasks save their files with `remuda checkpoint`, at most this often; the next attempt
        /// goes on from there
        checkpoint: Kind::TimeOrZero, default "none" => options.checkpoint, checkpoint(Duration);
        /// Run at most this many tasks at once: of this job, or of all jobs that use the same name
        at_most: Kind::Caps => options.at_most, at_most;
        /// Run a failed task again up to this many times
        retries: COUNT, default "0" => job.retries, retries(u32);
        /// Wait this long before a task's first retry; the wait doubles up to 64 times that
        retry_delay: Kind::Time, default "none" => options.retry_delay, retry_delay(Duration);
        /// Start a second attempt of a task that has run this many times as long as the median; the
        /// first outcome counts
        duplicate_after: COUNT, default "0, never"
            => options.duplicate_after, duplicate_after(u32);
    }
}
