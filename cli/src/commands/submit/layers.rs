//! Merges flags from several places. The command line overrides `--file`, which overrides a script.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Args, FromArgMatches};
use node::text;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::inputs;
use crate::flags::{Limits, Submit};

/// The maximum size of a script that is read into memory.
const SCRIPT_BYTES: u64 = 16 << 20;

const DIRECTIVE: &str = "#REMUDA";

/// Parses words as the flags of `remuda submit`. The error is a single line.
pub(super) fn parse(words: Vec<OsString>) -> Result<Submit, String> {
    let command = clap::Command::new("submit").no_binary_name(true).disable_help_flag(true);
    let parsed = Submit::augment_args(command).try_get_matches_from(words);
    parsed.and_then(|it| Submit::from_arg_matches(&it)).map_err(|error| {
        let text = error.render().to_string();
        let lines = text
            .lines()
            .map(str::trim)
            .take_while(|it| !it.starts_with("Usage:") && !it.starts_with("For more"));
        let lines: Vec<&str> =
            lines.filter(|it| !it.is_empty() && !it.contains("use '-- ")).collect();
        lines.join(" ").trim_start_matches("error: ").to_owned()
    })
}

/// Reads the script of `--script`, and merges in the flags from the `#REMUDA` lines of the script
/// or program.
pub(super) fn with_script(flags: Submit) -> Result<(Option<Vec<u8>>, Submit), Failure> {
    let (path, content) = match (&flags.script, local_program(&flags)) {
        (Some(path), _) => (path.clone(), script(path)?),
        // If the program is unreadable, a later check reports why.
        (None, Some(path)) if path.is_file() => {
            (path.clone(), start_of(&path, 1 << 20).unwrap_or_default())
        }
        (None, _) => return Ok((None, flags)),
    };
    let own = directives(&content, &path.display().to_string())?;
    let script = flags.script.is_some().then_some(content);
    Ok((
        script,
        match own {
            Some(own) => over(flags, own),
            None => flags,
        },
    ))
}

/// Returns the local path of a program that is uploaded with the job or is in the tasks' start
/// folder.
pub(super) fn local_program(flags: &Submit) -> Option<PathBuf> {
    let program = Path::new(flags.command.first().filter(|_| flags.script.is_none())?);
    let is_local =
        program.as_os_str().as_bytes().contains(&b'/') && (program.is_relative() || flags.upload);
    is_local
        .then(|| flags.workdir.as_ref().map_or(program.to_owned(), |folder| folder.join(program)))
}

pub(super) fn start_of(path: &Path, length: u64) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    std::fs::File::open(path)?.take(length).read_to_end(&mut content)?;
    Ok(content)
}

pub(crate) fn script(path: &Path) -> Result<Vec<u8>, Failure> {
    if path == Path::new("-") {
        return standard_input("--script", SCRIPT_BYTES);
    }
    let content = start_of(path, SCRIPT_BYTES + 1);
    let content = content.map_err(|error| {
        Failure::usage(format!("cannot read the script {}: {error}", path.display()))
    })?;
    if content.len() as u64 > SCRIPT_BYTES {
        return Err(Failure::usage(format!("the script {} is too long", path.display()))
            .hint("make it executable and name it as the program: remuda submit -- ./script"));
    }
    Ok(content)
}

/// Parses the `#REMUDA` lines before a script's first command. Later lines override earlier ones.
fn directives(script: &[u8], name: &str) -> Result<Option<Submit>, Failure> {
    let mut all: Option<Submit> = None;
    let (mut is_head, mut has_slurm) = (true, false);
    for (number, line) in (1..).zip(text::lines(script)).filter(|_| !script.starts_with(b"\x7fELF"))
    {
        let line = line.trim_ascii_start();
        is_head &= line.is_empty() || line.starts_with(b"#");
        has_slurm |= is_head && line.starts_with(b"#SBATCH");
        let Some(rest) = line.strip_prefix(DIRECTIVE.as_bytes()) else {
            if is_head && line.to_ascii_uppercase().starts_with(b"# REMUDA -") {
                output::note(&format!(
                    "line {number} of {name} is a plain comment: write {DIRECTIVE} without a space"
                ));
            }
            continue;
        };
        if rest.first().is_some_and(|it| it.is_ascii_alphanumeric() || *it == b'_') {
            continue;
        }
        if !is_head {
            output::note(&format!(
                "line {number} of {name} is ignored: {DIRECTIVE} lines must come before the first command"
            ));
            break;
        }
        let wrong = |why: String| Failure::usage(format!("line {number} of {name}: {why}"));
        let rest = str::from_utf8(rest)
            .map_err(|_| wrong("it is not UTF-8; save the script as UTF-8".into()))?;
        let words = shlex::split(rest).ok_or_else(|| wrong("a quote is not closed".into()))?;
        // A typographic quote would silently become part of the value.
        let starts =
            words.iter().flat_map(|word| word.split('=')).filter_map(|it| it.chars().next());
        if let Some(cause) = text::look_alike(&starts.collect::<String>()) {
            return Err(wrong(cause));
        }
        let flags = parse(words.into_iter().map(OsString::from).collect());
        let flags = flags.map_err(|why| wrong(text::look_alike(rest).unwrap_or(why)))?;
        if flags.script.is_some() || flags.file.is_some() || !flags.command.is_empty() {
            return Err(wrong(
                "a script cannot name another script, a file of jobs or a command".into(),
            ));
        }
        all = Some(match all {
            Some(earlier) => over(flags, earlier),
            None => flags,
        });
    }
    if has_slurm && all.is_none() {
        output::note(&format!(
            "Remuda ignores the #SBATCH lines of {name}: write `{DIRECTIVE} --cpus 4 --mem 8G` and the like"
        ));
    }
    Ok(all)
}

/// Merges `top` over `base`. Repeatable flags accumulate; if two have the same name, the one from
/// `top` wins.
pub(super) fn over(mut top: Submit, base: Submit) -> Submit {
    macro_rules! merge {
        ($top:ident, $base:ident: $($one:ident)*; $($switch:ident)*; $($many:ident by $key:expr),*) => {
            $($top.$one = $top.$one.or($base.$one);)*
            $($top.$switch |= $base.$switch;)*
            $($top.$many = add($top.$many, $base.$many, $key);)*
        };
    }
    if top.each_line.is_none() && top.table.is_none() {
        (top.each_line, top.table) = (base.each_line, base.table);
    }
    if top.workdir.is_none() && !top.in_place {
        (top.workdir, top.in_place) = (base.workdir, base.in_place);
    }
    if top.command.is_empty() {
        top.command = base.command;
    }
    if top.noop.is_none() {
        (top.noop, top.noop_shortest, top.noop_longest) =
            (base.noop, base.noop_shortest, base.noop_longest);
        (top.noop_failed, top.noop_printed) = (base.noop_failed, base.noop_printed);
    }
    let variable = |it: &OsString| it.as_bytes().split(|it| *it == b'=').next().map(<[u8]>::to_vec);
    let input = |it: &OsString| {
        inputs::read(it, false).map_or_else(|_| it.clone(), |(name, _)| name.into())
    };
    merge!(top, base: image conda name job array stdin script replicas priority max_fails max_crashes;
        wait dry_run reuse upload keep_links writable_inputs keep_scratch only_changed hold access;
        environment by variable, inputs by input, outputs by String::clone, registers by u64::clone,
        after by String::clone, after_any by String::clone, secrets by String::clone);
    top.listing.json |= base.listing.json;
    top.listing.cluster_args.cluster =
        top.listing.cluster_args.cluster.or(base.listing.cluster_args.cluster);
    let (mut limits, below): (Limits, Limits) = (top.limits, base.limits);
    let name = |it: &(String, u64)| it.0.clone();
    merge!(limits, below: cpus mem time_limit time_request grace retries duplicate_after;; resources by name, at_most by name);
    Submit { limits, ..top }
}

fn add<T, K: PartialEq>(top: Vec<T>, mut base: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let taken: Vec<K> = top.iter().map(&key).collect();
    base.retain(|it| !taken.contains(&key(it)));
    base.extend(top);
    base
}

/// Claims standard input, which only one flag may use.
pub(super) fn claim_input(flag: &str) -> Result<std::io::StdinLock<'static>, Failure> {
    static IS_CLAIMED: AtomicBool = AtomicBool::new(false);
    if IS_CLAIMED.swap(true, Ordering::Relaxed) {
        return Err(Failure::usage(format!("{flag} and another flag both ask for standard input"))
            .hint("give one of them a file"));
    }
    Ok(std::io::stdin().lock())
}

pub(super) fn standard_input(flag: &str, limit: u64) -> Result<Vec<u8>, Failure> {
    read_all(claim_input(flag)?, flag, limit)
}

pub(super) fn read_all(from: impl Read, flag: &str, limit: u64) -> Result<Vec<u8>, Failure> {
    let mut content = Vec::new();
    from.take(limit + 1)
        .read_to_end(&mut content)
        .context(|| format!("read the input of {flag}"))?;
    if content.len() as u64 > limit {
        return Err(Failure::usage(format!("the input of {flag} has more than {limit} bytes"))
            .hint("put it into a file and name that"));
    }
    Ok(content)
}
