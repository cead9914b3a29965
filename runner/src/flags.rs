//! The flags of `remuda run`. Those of resources and limits are the ones of `remuda submit`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use launch::dev::core_count;
use proto::time::Duration;
use remuda::Limits;
use remuda::flags::FlowArgs;

const ITEMS: &str = "Items";
const CLUSTER: &str = "On a cluster";

/// A flow says these things in its file.
const NOT_WITH_FILE: [&str; 24] = [
    "words",
    "quote",
    "keep_order",
    "tag",
    "line_buffer",
    "halt",
    "timeout",
    "image",
    "conda",
    "null",
    "max_args",
    "fill",
    "colsep",
    "param",
    "table",
    "each_file",
    "each_line",
    "array",
    "environment",
    "secret",
    "in_place",
    "include",
    "allow_missing",
    "copy",
];

const EXAMPLES: &str = "\
Examples:
  remuda run gzip -k ::: *.txt
  find . -name '*.flac' | remuda run 'sox {} {.}.ogg'

{} is the item, {.} lacks its extension, {/} is its name, {//} its folder, and {#} its number.";

/// `remuda run`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
#[command(override_usage = "remuda run [OPTIONS] [COMMAND]... [::: ITEM... | :::: FILE...]...")]
// They are read only to say that they need `remuda submit`.
#[command(mut_arg("checkpoint", |flag| flag.hide(true)))]
#[command(mut_arg("duplicate_after", |flag| flag.hide(true)))]
pub struct Run {
    /// Tasks at once: 8, 200%, -1, or 0 for 250 [default: all cores]
    #[arg(short, long, value_name = "N", short_alias = 'P', alias = "max-procs", allow_negative_numbers = true, value_parser = slot_count)]
    pub(crate) jobs: Option<u32>,
    /// Print in the order of the items
    #[arg(short, long)]
    pub(crate) keep_order: bool,
    /// Begin each line of output with its item and a tab
    #[arg(long)]
    pub(crate) tag: bool,
    /// Pass words that look like a shell's syntax, such as | or '$HOME', as arguments
    #[arg(short, long)]
    pub(crate) quote: bool,
    /// Print whole lines while tasks run
    #[arg(long, aliases = ["lb", "linebuffer", "line-buffered"])]
    pub(crate) line_buffer: bool,
    /// Run only what earlier runs of this command here have not done
    #[arg(long)]
    pub(crate) resume: bool,
    /// Print the commands, and run nothing
    #[arg(long, alias = "dryrun")]
    pub(crate) dry_run: bool,
    /// Stop early, as in now,fail=1 or soon,success=3; `soon` lets running tasks end
    #[arg(long, value_name = "WHEN,WHY=N", alias = "halt-on-error", value_parser = halt)]
    pub(crate) halt: Option<Halt>,
    /// Stop a task after this time, such as 90 (seconds) or 1h30m
    #[arg(long, value_name = "TIME", conflicts_with = "time_limit", value_parser = timeout)]
    pub(crate) timeout: Option<Duration>,
    /// Run on this cluster [default: $REMUDA_CLUSTER, else this machine]
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// Run tasks in a container image, as `remuda submit` does
    #[arg(long)]
    pub(crate) image: Option<PathBuf>,
    /// Run tasks in a conda environment, as `remuda submit` does
    #[arg(long, value_name = "FILE")]
    pub(crate) conda: Option<PathBuf>,
    /// Run the flow in this TOML file, and fetch its results
    #[arg(long, value_name = "FILE", conflicts_with_all = NOT_WITH_FILE)]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) flow: FlowArgs,
    /// One word is text for bash, and several are a program with its arguments
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    pub(crate) words: Vec<OsString>,

    /// NUL bytes end the items of standard input and of files, as from `find -print0`
    #[arg(short = '0', long, help_heading = ITEMS)]
    pub(crate) null: bool,
    /// Give each task this many items
    #[arg(short = 'n', long, value_name = "N", help_heading = ITEMS)]
    pub(crate) max_args: Option<usize>,
    /// Give each task as many items as fit, shared evenly among the slots
    #[arg(short = 'X', help_heading = ITEMS)]
    pub(crate) fill: bool,
    /// Split each item into {1}, {2} and so on, at this character or regular expression
    #[arg(short = 'C', long, value_name = "SEPARATOR", allow_hyphen_values = true, help_heading = ITEMS)]
    pub(crate) colsep: Option<String>,
    /// Combine with these values, such as lr=0.1,0.01 or seed=1..5, as {NAME} [repeatable]
    #[arg(long, value_name = "NAME=VALUES", help_heading = ITEMS)]
    pub(crate) param: Vec<OsString>,
    /// The rows of a CSV or TSV file (- for standard input), with {COLUMN}
    #[arg(long, value_name = "FILE", help_heading = ITEMS)]
    pub(crate) table: Option<PathBuf>,
    /// The files that match a pattern, also as {file}, {name}, {stem} and {dir} [repeatable]
    #[arg(long, value_name = "PATTERN", help_heading = ITEMS)]
    pub(crate) each_file: Vec<String>,
    /// The lines of a file, also as {line}
    #[arg(long, value_name = "FILE", help_heading = ITEMS)]
    pub(crate) each_line: Option<PathBuf>,
    /// Numbers such as 0-99, 0-99:10 or 1,3,7, also as {index}
    #[arg(long, value_name = "NUMBERS", conflicts_with_all = ["param", "table", "each_file", "each_line"], help_heading = ITEMS)]
    pub(crate) array: Option<String>,

    /// Give tasks a variable; without =VALUE, its value here [repeatable]
    #[arg(long = "env", value_name = "NAME[=VALUE]", help_heading = CLUSTER)]
    pub(crate) environment: Vec<OsString>,
    /// Give tasks this secret as a variable; see `remuda secret` [repeatable]
    #[arg(long, value_name = "NAME", help_heading = CLUSTER)]
    pub(crate) secret: Vec<String>,
    /// The workers share this folder: send and fetch nothing
    #[arg(long, help_heading = CLUSTER)]
    pub(crate) in_place: bool,
    /// Let tasks also use and change this path or pattern [repeatable]
    #[arg(long, value_name = "PATH", help_heading = CLUSTER)]
    pub(crate) include: Vec<PathBuf>,
    /// Where this name, path or pattern would be refused, tasks get the worker's [repeatable]
    #[arg(long, value_name = "PATH", help_heading = CLUSTER)]
    pub(crate) allow_missing: Vec<PathBuf>,
    /// Send workers without FUSE all that tasks may change, whether they read it or not
    #[arg(long, help_heading = CLUSTER)]
    pub(crate) copy: bool,

    #[command(flatten)]
    pub(crate) limits: Limits,
}

/// The value of `--halt`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Halt {
    pub(crate) stops_running_tasks: bool,
    pub(crate) counts_failures: bool,
    pub(crate) counts_successes: bool,
    pub(crate) task_count: u64,
}

fn slot_count(text: &str) -> Result<u32, String> {
    const MOST: i64 = 4_096;
    let cores = i64::from(core_count());
    let number = text.strip_suffix('%').unwrap_or(text).parse::<i32>();
    let number = i64::from(number.map_err(|_| "expected a number such as 8, 200%, +2 or -1")?);
    let count = match number {
        _ if text.ends_with('%') => cores * number / 100,
        _ if text.starts_with(['+', '-']) => cores + number,
        // About what GNU parallel reaches with the usual limit of open files.
        0 => 250,
        _ => number,
    };
    if count > MOST {
        Err(format!("at most {MOST} tasks run at once"))
    } else {
        Ok(count.max(1) as u32)
    }
}

fn timeout(text: &str) -> Result<Duration, String> {
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    node::units::duration(&format!("{text}{unit}"))
}

fn halt(text: &str) -> Result<Halt, String> {
    let text = match text {
        "1" => "soon,fail=1",
        "2" => "now,fail=1",
        text => text,
    };
    let expected = "expected now or soon, a comma, and fail=N, success=N or done=N with a number of tasks; leave --halt out to run all";
    let [when @ ("now" | "soon"), why @ ("fail" | "success" | "done"), count] =
        Vec::from_iter(text.split([',', '=']))[..]
    else {
        return Err(expected.into());
    };
    Ok(Halt {
        stops_running_tasks: when == "now",
        counts_failures: why != "success",
        counts_successes: why != "fail",
        task_count: count.parse().ok().filter(|count| *count > 0).ok_or(expected)?,
    })
}
