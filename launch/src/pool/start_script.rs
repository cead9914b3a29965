//! Writes the shell script that an allocation runs: one worker, with its settings.

use node::keys::Credentials;
use node::text::quoted;
use terminal::failure::{Context, Failure};

use super::logic::size::WorkerSize;
use crate::flags::Pool;

/// Returns the script of all allocations.
///
/// `masters` and `key` are those of the pool's own connection.
pub(super) fn template(
    flags: &Pool,
    size: &WorkerSize,
    (masters, key): (&[String], Option<&Credentials>),
) -> Result<Template, Failure> {
    let is_pod = flags.provider.as_deref() == Some("kubernetes");
    let program = match &flags.program {
        Some(program) => program.clone(),
        None if is_pod => "remuda".to_owned(),
        None => {
            std::env::current_exe().context(|| "find this program".into())?.display().to_string()
        }
    };
    let mut head = "#!/bin/sh\n".to_owned();
    let entrance = match (&flags.invitation, key.and_then(|it| it.file.as_ref())) {
        (Some(_), None) => return Err(Failure::usage("an open cluster takes no --invitation")),
        (Some(file), _) => {
            let text = node::text::read(file).context(|| format!("read {}", file.display()))?;
            // `remuda invite worker` prints a whole command.
            let text = text.split('\'').nth(1).unwrap_or(&text);
            let invitation = Credentials::of_invitation(text).map_err(Failure::usage);
            let invitation = invitation.map_err(|it| it.within(&file.display().to_string()))?;
            head += &format!("export REMUDA_NODE_JOIN={}\n", quoted(&invitation.invitation()));
            String::new()
        }
        (None, Some(_)) if is_pod => {
            return Err(Failure::usage(
                "pods cannot read your key, so they need --invitation FILE",
            )
            .hint("make one: remuda invite worker --for 365d >FILE"));
        }
        (None, Some(file)) => {
            let file = std::path::absolute(file).context(|| "find your key".into())?;
            format!(" --cluster {}", quoted(&file.display().to_string()))
        }
        (None, None) => format!(" --insecure --cluster {}", quoted(&masters.join(","))),
    };
    let seconds = |time: proto::time::Duration| format!("\"{}s\"", time.0.div_ceil(1_000_000));
    let mut settings = format!("[worker]\nslots = {}\n", size.cpu_count);
    settings += &format!("idle_timeout = {}\n", seconds(flags.idle_timeout));
    settings.extend(size.memory_bytes.map(|bytes| format!("memory_bytes = {bytes}\n")));
    settings.extend(size.time.map(|time| format!("until = {}\n", seconds(time))));
    // A worker finds the GPUs of its allocation by itself.
    for (name, amount) in size.resources.iter().filter(|it| it.0 != "gpu") {
        let amount = amount.map_or("true".to_owned(), |it| it.to_string());
        settings += &format!("resources.{name:?} = {amount}\n");
    }
    Ok(Template {
        head: format!("{head}exec {} serve worker{entrance} --config /dev/stdin", quoted(&program)),
        settings,
    })
}

/// A start script that lacks its token.
pub(super) struct Template {
    head: String,
    settings: String,
}

impl Template {
    pub(super) fn script(&self, token: &str) -> String {
        format!("{} --allocation {token} <<'END'\n{}END\n", self.head, self.settings)
    }
}
