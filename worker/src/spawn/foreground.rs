//! Runs the command of a task on the user's terminal, for `remuda debug`.
//!
//! Only a process with one thread can enter an image. So this program starts itself again, and that process
//! enters the image and becomes the command.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::sync::atomic::{AtomicI32, Ordering};

use super::root::Entrance;
use super::wire::Command;

/// The first argument that makes the program run [`foreground_main`].
pub const FOREGROUND_ENTRY: &str = "--foreground";

/// The ID of the running process, or 0.
static CHILD: AtomicI32 = AtomicI32::new(0);

/// This process serves the command's inputs and must clean up, so it outlives the command. The terminal
/// sends its own signals to both. An interactive shell ignores SIGTERM, but not SIGHUP.
extern "C" fn pass_on(signal: i32) {
    if let (libc::SIGTERM | libc::SIGHUP, child @ 1..) = (signal, CHILD.load(Ordering::SeqCst)) {
        // SAFETY: a handler may call `kill`, which takes no pointers.
        unsafe { libc::kill(child, libc::SIGHUP) };
    }
}

/// Runs a command to its end. `folder` is a private one.
pub(super) fn run(
    command: &Command,
    entrance: Option<&Entrance>,
    folder: &Path,
) -> io::Result<ExitStatus> {
    let order = folder.join("foreground");
    fs::write(&order, postcard::to_stdvec(&(command, entrance)).map_err(io::Error::other)?)?;
    for signal in [libc::SIGINT, libc::SIGQUIT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only reads an atomic and sends a signal.
        unsafe { libc::signal(signal, pass_on as extern "C" fn(i32) as libc::sighandler_t) };
    }
    let mut child =
        std::process::Command::new("/proc/self/exe").arg(FOREGROUND_ENTRY).arg(order).spawn()?;
    CHILD.store(child.id().cast_signed(), Ordering::SeqCst);
    child.wait().inspect(|_| CHILD.store(0, Ordering::SeqCst))
}

/// Becomes the command in the file that the second argument names.
#[must_use]
pub fn foreground_main() -> ExitCode {
    let Err(error) = become_command(Path::new(&std::env::args_os().nth(2).unwrap_or_default()));
    eprintln!("error: {error}");
    ExitCode::from(127)
}

fn become_command(order: &Path) -> io::Result<std::convert::Infallible> {
    let (command, entrance): (Command, Option<Entrance>) =
        postcard::from_bytes(&fs::read(order)?).map_err(io::Error::other)?;
    fs::remove_file(order)?;
    entrance.iter().try_for_each(Entrance::enter).map_err(|error| {
        io::Error::other(format!(
            "cannot enter the image or environment ({error}): it takes root or user namespaces"
        ))
    })?;
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(command.umask & 0o777));
    let program = OsStr::from_bytes(&command.program);
    let mut process = std::process::Command::new(program);
    process
        .arg0(OsStr::from_bytes(&command.name))
        .args(command.arguments.iter().map(|it| OsStr::from_bytes(it)));
    process.env_clear().envs(
        command.environment.iter().map(|it| (OsStr::from_bytes(&it.0), OsStr::from_bytes(&it.1))),
    );
    if let Some(path) = &command.stdin {
        process.stdin(File::open(OsStr::from_bytes(path))?);
    }
    let error = process.current_dir(OsStr::from_bytes(&command.folder)).exec();
    Err(io::Error::other(format!("cannot start {}: {error}", program.display())))
}
