//! `remuda events`: lists or follows the events, and passes them to a command.
//!
//! The cursor advances only after an event was delivered, so each is delivered at least once.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use client::Code;
use node::display::utc;
use node::stop::Stop;
use remuda::ErrorKind;
use remuda::view::{Event, EventFilter, plain_text};
use terminal::connect::cluster;
use terminal::failure::{Context, Failure};
use terminal::output::{self, json};

use crate::flags::Events;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after a failed command doubles up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

pub(crate) fn run(flags: &Events) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    let mut filter = EventFilter::default();
    (filter.kinds, filter.person) = (flags.kind.clone(), flags.person.clone().unwrap_or_default());
    filter.subject = flags.job.as_deref().map(|it| cluster.job(it)).transpose()?.map(|it| it.id());
    if !flags.follow && flags.after.is_none() && flags.cursor.is_none() {
        let found = cluster.events_before(None, &filter, flags.limit.unwrap_or(50))?;
        found.events.iter().rev().try_for_each(|it| print(it, flags))?;
        found.has_more.then(|| {
            output::note(Code::MoreEntries, "for older events, raise --limit or use --after 0")
        });
        return Ok(());
    }
    let file = flags.cursor.as_deref().map(CursorFile::open).transpose()?;
    let given = file.as_ref().and_then(|it| it.1).or(flags.after);
    let mut cursor = Cursor {
        id: given.map_or_else(|| cluster.last_event_id(), Ok)?,
        saved: None,
        file: file.map(|it| it.0),
    };
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let thread = std::thread::current();
    stop.on_request(move || thread.unpark());
    let mut is_waiting = false;
    while !stop.is_requested() {
        let found = match cluster.events_after(cursor.id, &filter, u32::MAX) {
            Err(error) if flags.follow && error.kind() == ErrorKind::Unreachable => {
                (!std::mem::replace(&mut is_waiting, true))
                    .then(|| output::note(Code::Waiting, &format!("{error}; still trying")));
                std::thread::park_timeout(POLL_INTERVAL);
                continue;
            }
            found => found?,
        };
        std::mem::take(&mut is_waiting)
            .then(|| output::note(Code::Waiting, "the masters answer again"));
        cursor.save()?;
        for event in &found.events {
            match &flags.exec {
                Some(command) if !deliver(command, event, flags.follow, &stop)? => return Ok(()),
                Some(_) => cursor.advance(event.id).save()?,
                None => print(event, flags)?,
            }
        }
        cursor.advance(found.cursor).save()?;
        match (found.has_more, flags.follow) {
            (true, _) => {}
            (false, true) => std::thread::park_timeout(POLL_INTERVAL),
            (false, false) => return Ok(()),
        }
    }
    if flags.follow { Ok(()) } else { Err(Failure::interrupted(&stop)) }
}

/// Runs the command until it succeeds. Returns false if a signal has ended the attempts.
fn deliver(command: &str, event: &Event, may_repeat: bool, stop: &Stop) -> Result<bool, Failure> {
    let line = json::text(event)? + "\n";
    let mut pause = Duration::from_secs(1);
    while !stop.is_requested() {
        let failed = || "run the command of --exec".to_owned();
        let mut child = Command::new("/bin/sh")
            .args(["-c", command])
            .stdin(Stdio::piped())
            .spawn()
            .context(failed)?;
        // The command need not read its input. A line always fits into the pipe.
        let _ = child.stdin.take().map(|mut it| it.write_all(line.as_bytes()));
        let status = child.wait().context(failed)?;
        let text = format!("the command has failed for event {} ({status})", event.id);
        if status.success() {
            return Ok(true);
        } else if !may_repeat {
            return Err(Failure::failed(text).hint("the next run begins with this event"));
        }
        output::note(Code::Waiting, &format!("{text}; it runs again in {} s", pause.as_secs()));
        std::thread::park_timeout(pause);
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
    if may_repeat { Ok(false) } else { Err(Failure::interrupted(stop)) }
}

fn print(event: &Event, flags: &Events) -> Result<(), Failure> {
    if flags.listing.json {
        return json::print(event);
    }
    let subject = event.name.clone().or(event.job.or(event.node).map(|it| it.to_string()));
    let person = event
        .actor
        .as_ref()
        .map(|it| format!("by {it}"))
        .or(event.owner.as_ref().map(|it| format!("of {it}")));
    let words = [subject, event.state.map(|it| it.to_string()), person, Some(event.text.clone())];
    let words: Vec<String> = words.into_iter().flatten().filter(|it| !it.is_empty()).collect();
    let words = plain_text(words.join("  ").replace(['\n', '\r'], " ").as_bytes());
    output::print(&format!("{:>6}  {}Z  {:<16}  {words}\n", event.id, utc(event.time), event.kind))
}

/// The ID up to which all events were delivered.
struct Cursor<'a> {
    id: u64,
    saved: Option<u64>,
    file: Option<CursorFile<'a>>,
}

/// The path of a cursor, and the lock that keeps a second process from using it.
struct CursorFile<'a> {
    path: &'a Path,
    _lock: File,
}

impl CursorFile<'_> {
    fn open(path: &Path) -> Result<(CursorFile<'_>, Option<u64>), Failure> {
        let failed = || format!("use the cursor {}", path.display());
        let lock = File::create(path.with_added_extension("lock")).context(failed)?;
        if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            return Err(Failure::failed(format!(
                "another process uses the cursor {}",
                path.display()
            )));
        }
        let wrong = |_| {
            Failure::usage(format!("{} does not hold the ID of an event", path.display()))
                .hint("name a new file")
        };
        let id = match node::text::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            text => Some(text.context(failed)?.trim().parse().map_err(wrong)?),
        };
        Ok((CursorFile { path, _lock: lock }, id))
    }
}

impl Cursor<'_> {
    fn advance(&mut self, id: u64) -> &mut Self {
        self.id = id;
        self
    }

    fn save(&mut self) -> Result<(), Failure> {
        let is_new = self.saved.replace(self.id) != Some(self.id);
        if !is_new {
            return Ok(());
        }
        let Some(CursorFile { path, .. }) = self.file.as_ref() else {
            return Ok(());
        };
        node::keys::write_private(path, format!("{}\n", self.id).as_bytes())
            .context(|| format!("write the cursor {}", path.display()))
    }
}
