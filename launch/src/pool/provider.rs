//! Calls the script that starts, lists and cancels allocations. See `docs/operate/pools.md` for its verbs.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use node::stop::Stop;
use proto::time::Duration;
use terminal::failure::Failure;

use super::logic::decisions::Listed;
use super::logic::size::WorkerSize;
use crate::child;

/// Returns the script of a built-in provider.
pub(super) fn built_in(name: &str) -> Option<&'static str> {
    match name {
        "slurm" => Some(include_str!("../../../deploy/pools/slurm")),
        "pbs" => Some(include_str!("../../../deploy/pools/pbs")),
        "kubernetes" => Some(include_str!("../../../deploy/pools/kubernetes")),
        _ => None,
    }
}

/// Fails if the text names neither a built-in provider nor a script that can run here.
pub(super) fn check_script(name: &str) -> Result<(), Failure> {
    if built_in(name).is_some() {
        return Ok(());
    } else if !name.contains('/') {
        return Err(Failure::usage(format!("{name:?} is not a provider"))
            .hint(format!("write slurm, pbs, kubernetes, or a path such as ./{name}")));
    }
    let bytes = std::fs::read(Path::new(name));
    let bytes = bytes.map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    let first = bytes.split(|it| *it == b'\n').next().unwrap_or_default();
    let is_program = bytes.starts_with(b"\x7fELF");
    if is_program || first.starts_with(b"#!") && !first.ends_with(b"\r") {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{name} lacks a first line such as #!/bin/sh, or was saved with the line ends or the byte \
         order mark of Windows"
    ))
    .hint(format!("convert it: dos2unix {name}")))
}

/// A provider with the settings of one pool.
pub(super) struct Provider {
    pub(super) script: String,
    pub(super) pool: String,
    /// The start of this pool's tokens.
    pub(super) prefix: String,
    pub(super) size: WorkerSize,
    pub(super) arguments: Vec<String>,
    pub(super) timeout: Duration,
}

impl Provider {
    /// Returns this pool's allocations by token.
    pub(super) fn list(&self, stop: &Stop) -> Result<BTreeMap<String, Listed>, String> {
        let text = self.call("list", &[], "", stop)?;
        let read = |line: &str| {
            let counted =
                line.rsplit_once(" cpus=").and_then(|it| Some((it.0, it.1.trim().parse().ok()?)));
            let (line, cpu_count) = counted.unwrap_or((line, 0));
            let mut words = line.split_whitespace();
            let token =
                words.next()?.rsplit('-').next().filter(|it| it.starts_with(&self.prefix))?;
            let id = words.next().unwrap_or(token).to_owned();
            let is_pending = words.next().is_some_and(|it| it.eq_ignore_ascii_case("pending"));
            let reason = child::last_lines(&words.collect::<Vec<_>>().join(" "));
            Some((
                token.to_owned(),
                Listed { id, pending: is_pending.then_some(reason), cpu_count },
            ))
        };
        Ok(text.lines().filter_map(read).collect())
    }

    /// Calls a verb, with `POOL_` before the name of each variable. Returns its output or its error.
    pub(super) fn call(
        &self,
        verb: &str,
        variables: &[(&str, &str)],
        input: &str,
        stop: &Stop,
    ) -> Result<String, String> {
        let mut command = Command::new(built_in(&self.script).map_or(&*self.script, |_| "/bin/sh"));
        command.args(built_in(&self.script).iter().flat_map(|text| ["-c", *text, &self.script]));
        command.arg(verb).args(&self.arguments);
        let size = &self.size;
        let number = |it: Option<u64>| it.map(|it| it.to_string()).unwrap_or_default();
        let sizes = [
            ("NAME", self.pool.clone()),
            ("CPUS", size.cpu_count.to_string()),
            ("MEMORY_MIB", number(size.memory_bytes.map(|it| it.div_ceil(1 << 20)))),
            ("SECONDS", number(size.time.map(|it| it.0.div_ceil(1_000_000)))),
            ("GPUS", number(size.resources.get("gpu").copied().flatten())),
        ];
        let sizes = sizes.iter().map(|(name, value)| (*name, value.as_str()));
        let all = sizes.chain(variables.iter().copied());
        command.envs(all.map(|(name, value)| (format!("POOL_{name}"), value)));
        let ended = child::run(&mut command, input.as_bytes(), self.timeout, stop);
        let why = match ended {
            Ok(ended) if ended.code == Some(0) => return Ok(ended.stdout),
            Ok(ended) => match child::last_lines(&format!("{}\n{}", ended.stdout, ended.stderr)) {
                said if said.is_empty() => "it failed without a message".to_owned(),
                said => said,
            },
            Err(error) => error.to_string(),
        };
        Err(format!("{} {verb}: {why}", self.script))
    }
}
