//! Builds the top-level command line: the grouped list of commands, the version and the colours.
//!
//! Each command's help and flags are defined with the command. This module only decides where it is
//! listed.

use std::ffi::OsString;
use std::fmt::Write;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, CommandFactory, Error, FromArgMatches};
use terminal::output::style;

use super::Flags;

/// All visible commands, grouped by purpose.
const GROUPS: &[(&str, &[&str])] = &[
    ("Try it", &["run", "dev", "bench"]),
    (
        "Run jobs",
        &["submit", "wait", "cancel", "hold", "release", "priority", "update", "retry", "forget"],
    ),
    (
        "Monitor jobs",
        &["jobs", "status", "tasks", "logs", "explain", "report", "accounting", "debug"],
    ),
    ("Inside a task", &["progress", "checkpoint"]),
    ("Files and results", &["put", "get", "results", "cat", "ls", "rm", "undo", "mount"]),
    ("Shared values", &["register", "kv", "lock"]),
    (
        "Monitor the cluster",
        &["dashboard", "top", "events", "nodes", "health", "doctor", "check", "df"],
    ),
    ("Set up a cluster", &["up", "down", "pool", "serve", "cluster", "ring", "config"]),
    ("Control access", &["invite", "join", "access", "token", "secret", "revoke"]),
    ("This program", &["schema", "completion", "man", "help"]),
];

/// The arguments that `-h` shows, for the commands whose whole help does not fit on a screen.
const SHORT_HELP: [(&str, &[&str]); 2] = [
    ("run", &["words", "jobs", "keep_order", "tag", "resume", "dry_run", "param", "cluster"]),
    ("submit", &["command", "name", "wait", "each_file", "table", "workdir", "outputs", "cpus"]),
];

/// Returns the command-line definition for parsing, completion and help.
pub(crate) fn command() -> Command {
    let styles = style::help();
    let head = *styles.get_header();
    let command = Flags::command().styles(styles);
    let mut built = command.clone();
    // Building adds the `help` command.
    built.build();
    let groups = groups(&built);
    // Use the `before-help` slot of the template for the grouped list of commands.
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{before-help}}\
         {head}Options:{head:#}\n{{options}}{{after-help}}"
    );
    command.bin_name("remuda").help_template(template).before_help(groups)
}

/// Parses the arguments of this process. Prints an error or the requested help and exits if needed.
pub(crate) fn parse() -> Flags {
    let matches = command().try_get_matches_from(with_flag_of_flow(std::env::args_os().collect()));
    let mut matches = matches.unwrap_or_else(|error| explained(error).exit());
    Flags::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.exit())
}

/// Reads `remuda run flow.toml` as `remuda run --file flow.toml`. As a command, that word would take the flags
/// behind it for its own.
fn with_flag_of_flow(mut words: Vec<OsString>) -> Vec<OsString> {
    // Behind a program, the flag would be one of its arguments.
    let has_file =
        |matches: ArgMatches| matches.subcommand().is_some_and(|(_, own)| own.contains_id("file"));
    let is_flow = |at: &usize| {
        let with_flag =
            words[..*at].iter().map(OsString::as_os_str).chain(["--file".as_ref(), &*words[*at]]);
        words[*at].as_encoded_bytes().ends_with(b".toml")
            && !words[..*at].iter().any(|word| word == "--file")
            && command().try_get_matches_from(with_flag).is_ok_and(has_file)
    };
    if words.get(1).is_some_and(|word| word == "run" || word == "submit")
        && let Some(at) = (2..words.len()).find(is_flow)
    {
        words.insert(at, "--file".into());
    }
    words
}

/// Shortens `-h`, and improves clap's errors for a value that is not UTF-8, and for a program without a preceding `--`.
fn explained(mut error: Error) -> Error {
    if error.kind() == ErrorKind::DisplayHelp && std::env::args_os().any(|word| word == "-h") {
        return with_short_help(command()).try_get_matches().err().unwrap_or(error);
    }
    if error.kind() == ErrorKind::InvalidUtf8 {
        return not_utf8().unwrap_or(error);
    }
    let before = match std::env::args_os().nth(1).unwrap_or_default().to_str() {
        Some("submit") => Some("submit"),
        Some("lock") => Some("lock NAME"),
        Some("run") => return with_advice(error),
        _ => None,
    };
    if let Some(before) = before
        && error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidArg)
        && !word.starts_with('-')
    {
        let tip = format!("put -- before the program and its arguments: {before} -- {word}");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Clap's own short help would make the long one three times as long.
fn with_short_help(command: Command) -> Command {
    SHORT_HELP.into_iter().fold(command, |command, (name, shown)| {
        let shorten = |argument: clap::Arg| {
            let is_shown = shown.contains(&argument.get_id().as_str());
            argument.hide(!is_shown).help_heading(None)
        };
        command.mut_subcommand(name, |whole| {
            whole.mut_args(shorten).after_help("--help has all flags, and examples.")
        })
    })
}

/// Says what `remuda run` has in place of another tool's flag.
fn with_advice(mut error: Error) -> Error {
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg)
    {
        let advice = runner::advice(flag);
        if advice.is_some() {
            error.remove(ContextKind::SuggestedArg);
        }
        let tip = advice.unwrap_or(
            "the flags of your program follow its name; `remuda run --help` lists those of Remuda",
        );
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Returns an error that names the flag whose value is not UTF-8. Paths and program arguments may
/// be any bytes.
fn not_utf8() -> Option<Error> {
    let words: Vec<_> = std::env::args_os().collect();
    // Find the first such word that clap refuses on its own.
    let lossy = |word: &OsString| word.to_string_lossy().into_owned();
    let at = (0..words.len()).filter(|at| words[*at].to_str().is_none()).find(|at| {
        let others = words
            .iter()
            .enumerate()
            .map(|(other, word)| if other == *at { word.clone() } else { lossy(word).into() });
        command().try_get_matches_from(others).is_err_and(|it| it.kind() == ErrorKind::InvalidUtf8)
    })?;
    let flag = words[..=at].iter().rev().take(2).map(lossy).find(|word| word.starts_with("--"));
    let subject = flag.map_or("the argument".to_owned(), |it| {
        format!("the value of {}", it.split('=').next().unwrap_or_default())
    });
    Some(Error::raw(ErrorKind::InvalidUtf8, format!("{subject} must be UTF-8: {:?}\n", words[at])))
}

/// Formats the grouped list of commands with their descriptions.
fn groups(command: &Command) -> String {
    let style = style::help();
    let head = style.get_header();
    let name_style = style.get_literal();
    let shown: Vec<&Command> = command.get_subcommands().filter(|it| !it.is_hide_set()).collect();
    let width = shown.iter().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut text = String::new();
    for (title, names) in GROUPS {
        // Writing to a `String` never fails.
        let _ = writeln!(text, "{head}{title}:{head:#}");
        for name in *names {
            let Some(command) = shown.iter().find(|it| it.get_name() == *name) else { continue };
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {name_style}{name:width$}{name_style:#}  {about}");
        }
        text.push('\n');
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut built = command();
        built.build();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        let shown = built.get_subcommands().filter(|it| !it.is_hide_set());
        let mut shown: Vec<&str> = shown.map(Command::get_name).collect();
        listed.sort_unstable();
        shown.sort_unstable();
        assert_eq!(listed, shown);
    }

    #[test]
    fn only_a_toml_file_in_the_place_of_the_program_is_a_flow() {
        for (written, is_flow) in [
            ("run f.toml --dry-run", true),
            ("run --vars v.toml f.toml", true),
            ("submit --cluster lab f.toml", true),
            ("run cat a.toml", false),
            ("run cat ::: a.toml", false),
            ("submit -- cat a.toml", false),
            ("submit --input a.toml -- true", false),
        ] {
            let words = ["remuda"].into_iter().chain(written.split(' ')).map(OsString::from);
            let read = with_flag_of_flow(words.collect()).join(" ".as_ref());
            let wanted = if is_flow {
                written.replace("f.toml", "--file f.toml")
            } else {
                written.to_owned()
            };
            assert_eq!(read, *format!("remuda {wanted}"));
        }
    }

    #[test]
    fn every_command_description_fits_on_one_line() {
        for line in groups(&command()).lines() {
            // Each escape character starts a style sequence that ends with `m`.
            let mut parts = line.split('\u{1b}');
            let first = parts.next().unwrap_or_default();
            let rest = parts.filter_map(|part| Some(part.split_once('m')?.1));
            let plain: String = std::iter::once(first).chain(rest).collect();
            assert!(plain.chars().count() < 100, "{plain}");
        }
    }
}
