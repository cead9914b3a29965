//! Runs the planner of a flow as a process, because its memory depends on a user's tables. It has no key.

use std::io::{self, BufReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};

use client::planning::{Answer, News, Start, receive, send};
use proto::flow::PLAN_ENTRY;

pub(super) struct Child {
    process: std::process::Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Child {
    pub(super) fn start() -> io::Result<Child> {
        let mut process = Command::new("/proc/self/exe")
            .arg0("remuda")
            .arg(PLAN_ENTRY)
            .env_clear()
            // A signal for the worker's group must stop the worker, which then hands the task back.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let input = process.stdin.take().expect("it has pipes");
        let output = BufReader::new(process.stdout.take().expect("it has pipes"));
        Ok(Child { process, input, output })
    }

    pub(super) fn begin(&mut self, start: &Start) -> io::Result<()> {
        send(&mut self.input, start).map_err(|error| self.explain(&error))
    }

    pub(super) fn ask(&mut self, news: &News) -> io::Result<Answer> {
        let answer = send(&mut self.input, news).and_then(|()| receive(&mut self.output));
        answer.map_err(|error| self.explain(&error))
    }

    fn explain(&mut self, error: &io::Error) -> io::Error {
        _ = self.process.kill();
        match self.process.wait() {
            // That is how Rust ends a process at its limit of memory.
            Ok(status) if status.signal() == Some(libc::SIGABRT) => {
                io::ErrorKind::OutOfMemory.into()
            }
            Ok(status) => io::Error::other(format!("the planner has ended with {status}: {error}")),
            Err(error) => error,
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
