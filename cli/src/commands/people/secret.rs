//! `remuda secret`: sets, lists and removes the user's secrets.

use std::io::{self, IsTerminal, Read};

use client::Code;
use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::terminal::disable_raw_mode;
use node::display::span;
use proto::secret::{MASKED_BYTES, VALUE_BYTES, check_name};
use proto::time::Duration;
use remuda::flags::OutputArgs;
use remuda::view::WorkerTrust;
use terminal::connect::cluster;
use terminal::failure::{Context, Failure};
use terminal::output::human::Table;
use terminal::output::{self, json};

use crate::flags::{Secret, SecretName, TrustWorkers};

/// Runs `remuda secret`.
pub(crate) fn run(flags: &Secret) -> Result<(), Failure> {
    match flags {
        Secret::Set { named, from_environment } => set(named, *from_environment),
        Secret::List(flags) => list(flags),
        Secret::Rm(flags) if !flags.misplaced.is_empty() => {
            Err(Failure::usage("remove one secret at a time"))
        }
        Secret::Rm(flags) => Ok(cluster(&flags.cluster_args)?.remove_secret(&flags.name)?),
        Secret::TrustWorkers(flags) => trust(flags),
    }
}

fn set(
    SecretName { name, misplaced, cluster_args }: &SecretName,
    from_environment: bool,
) -> Result<(), Failure> {
    if !misplaced.is_empty() || name.contains('=') && !name.contains("://") {
        return Err(Failure::usage("other users of this machine can see a value in the arguments")
            .hint("type it when asked, or: remuda secret set NAME <FILE"));
    }
    check_name(name).map_err(Failure::usage)?;
    let cluster = cluster(cluster_args)?;
    let value = match from_environment {
        true if name.starts_with("s3://") => remuda::remote::credentials::of_environment()?.into(),
        true => std::env::var_os(name)
            .ok_or_else(|| Failure::usage(format!("there is no variable {name}")))?
            .into_encoded_bytes(),
        false if io::stdin().is_terminal() => typed(name)?,
        false => piped()?,
    };
    remuda::remote::credentials::check(name, &value)?;
    cluster.set_secret(name, &value)?;
    if value.trim_ascii().len() < MASKED_BYTES {
        output::note(Code::Security, "this value is too short to be hidden in the output of tasks");
    }
    Ok(())
}

/// Reads the value without what editors add: a byte order mark, and the end of an only line.
fn piped() -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    // Beyond the limit, the bytes must exceed it also after the trimming.
    let read = io::stdin().take(VALUE_BYTES as u64 + 8).read_to_end(&mut bytes);
    read.context(|| "read standard input".into())?;
    if let Err(why) = node::text::check_start(&bytes) {
        return Err(Failure::usage(why.sentence("the value")).hint(why.hint("FILE")));
    }
    let value = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    // OpenSSH refuses a private key whose last line has no end.
    let line = value.strip_suffix(b"\r\n").or(value.strip_suffix(b"\n"));
    Ok(line.filter(|it| !it.contains(&b'\n')).unwrap_or(value).to_vec())
}

/// Reads one line from the terminal, without echo.
fn typed(name: &str) -> Result<Vec<u8>, Failure> {
    let failed = || "read from the terminal".to_owned();
    crate::keyboard::enter_raw_mode(1).context(failed)?;
    eprint!("value of {name}: ");
    let value = keys();
    disable_raw_mode().context(failed)?;
    eprintln!();
    value.context(failed)?.map(String::into_bytes).map_err(Failure::usage)
}

fn keys() -> io::Result<Result<String, &'static str>> {
    let mut value = String::new();
    loop {
        let Event::Key(key) = event::read()? else { continue };
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => break,
            (KeyCode::Char('c' | 'd'), true) => return Ok(Err("the secret was not set")),
            (KeyCode::Char('u'), true) => value.clear(),
            (KeyCode::Backspace, _) | (KeyCode::Char('h'), true) => drop(value.pop()),
            (KeyCode::Tab, _) => value.push('\t'),
            (KeyCode::Char(letter), false) => value.push(letter),
            _ => {}
        }
    }
    // The further lines of a paste must not reach the shell.
    let mut has_more = false;
    while event::poll(std::time::Duration::from_millis(100))? {
        has_more |= matches!(event::read()?, Event::Key(it) if it.modifiers != KeyModifiers::CONTROL
            && matches!(it.code, KeyCode::Char(_)));
    }
    let refusal = "the value has several lines: use remuda secret set NAME <FILE";
    Ok(if has_more { Err(refusal) } else { Ok(value) })
}

fn list(flags: &OutputArgs) -> Result<(), Failure> {
    let all = cluster(&flags.cluster_args)?.secrets()?;
    if flags.json {
        return json::print(&all);
    }
    let mut table = Table::new(&["name", "age"]);
    all.into_iter().for_each(|it| table.row(vec![it.name, span(Duration::from_std(it.age))]));
    output::print(&table.render())
}

fn trust(flags: &TrustWorkers) -> Result<(), Failure> {
    let (trust, text) = match (flags.off, flags.same_user) {
        (true, _) => (WorkerTrust::None, "with several people, only personal workers get secrets"),
        (_, true) => {
            (WorkerTrust::SameUser, "every member's tasks can now read all secrets in use")
        }
        _ => (
            WorkerTrust::OwnUser,
            "invited workers that give each person a user now run tasks with secrets; revoke every \
             invited worker that is not root, because its tasks can read its key, and with it all \
             secrets in use",
        ),
    };
    cluster(&flags.cluster_args)?.trust_workers(trust)?;
    output::print(&format!("{text}\n"))
}
