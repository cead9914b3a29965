//! `remuda dashboard`: serves the pages on loopback, and prints the links that log a browser in.

use std::io::{self, ErrorKind, IsTerminal};

use client::Code;
use gateway::config::USUAL_PORT;
use gateway::{Dashboard, Links, PublicUrl};
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::commands::jobs::selection::Selection;
use crate::flags;

pub(crate) fn run(flags: &flags::Dashboard) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.cluster_args)?;
    let cluster = selection.cluster.clone();
    let page = match (&flags.job, &selection.flow) {
        (Some(job), _) => format!("jobs/{}", selection.job(job)?.status()?.job),
        (None, Some(flow)) => format!("flows/{}", flow.run().status()?.id),
        (None, None) => String::new(),
    };
    let listen = |port| Dashboard::listen(port, flags.url.clone());
    let port = flags.port.unwrap_or(USUAL_PORT);
    let dashboard = match listen(port) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && flags.port.is_none() => listen(0),
        other => other,
    };
    let dashboard = dashboard
        .context(|| format!("listen on port {port}"))
        .map_err(|it| it.hint("choose another: --port 0"))?;
    let is_read_only = flags.url.as_ref().is_some_and(PublicUrl::is_shared) && !flags.write;
    output::end_on_signals()?;
    let links = dashboard.links();
    let ends_with_input = flags.until_end_of_input;
    print_link(&links, &page)?;
    let port = dashboard.port().context(|| "find the port".into())?;
    output::note(
        Code::NextStep,
        &format!(
            "listening on 127.0.0.1:{port}; the link works once, within five minutes; Enter prints another"
        ),
    );
    if flags.url.is_none() && std::env::var_os("SSH_CONNECTION").is_some() {
        output::note(
            Code::NextStep,
            &format!("on your own machine, first run: ssh -N -L {port}:127.0.0.1:{port} HOST"),
        );
    }
    if is_read_only {
        output::note(
            Code::Security,
            "it is read-only, because other pages of this host can read the login; see --write",
        );
    }
    std::thread::spawn(move || {
        // Reading would stop a process in the background of a shell.
        let is_behind =
            || rustix::termios::tcgetpgrp(io::stdin()) != Ok(rustix::process::getpgrp());
        while io::stdin().is_terminal() && is_behind() {
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
        let _ =
            io::stdin().lines().map_while(Result::ok).try_for_each(|_| print_link(&links, &page));
        if ends_with_input {
            std::process::exit(0);
        }
    });
    dashboard.run(cluster, is_read_only).context(|| "serve the dashboard".into())
}

fn print_link(links: &Links, page: &str) -> Result<(), Failure> {
    output::print(&(links.issue(page).context(|| "make a link".into())? + "\n"))
}
