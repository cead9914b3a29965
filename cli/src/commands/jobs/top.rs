//! `remuda top`: shows the unfinished jobs in the terminal, and the report of the selected one.
//!
//! A thread asks the cluster, so that keys work while the masters are slow.

mod screen;
mod window;

use std::io::{IsTerminal, stdin, stdout};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use crossterm::event::{self, KeyCode, KeyModifiers};
use node::stop::Stop;
use remuda::Uuid;
use remuda::blocking::Cluster;
use remuda::flags::ClusterArgs;
use terminal::connect::cluster;
use terminal::failure::{Context, Failure};
use terminal::output;

use self::screen::{Overview, Screen};
use self::window::Terminal;
use super::report;

/// The pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest delay in noticing news or a signal.
const TICK: Duration = Duration::from_millis(100);

enum News {
    Overview(Overview),
    Report(Uuid, String),
}

pub(crate) fn run(flags: &ClusterArgs) -> Result<(), Failure> {
    if !stdout().is_terminal() || !stdin().is_terminal() {
        return output::print(&Overview::of(&cluster(flags)?)?.text());
    }
    // Notes would tear the screen. Only the first such call counts.
    node::log::show_notes(|_| {});
    let cluster = cluster(flags)?;
    let overview = Overview::of(&cluster)?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let ((sender, news), (opened, wishes)) = (channel(), channel());
    std::thread::spawn(move || look(&cluster, &wishes, &sender));
    show(Screen::new(overview), &stop, &news, &opened).context(|| "draw in the terminal".into())
}

/// Sends the overview, or the report of the opened job, until the screen has ended.
fn look(cluster: &Cluster, wishes: &Receiver<Option<Uuid>>, news: &Sender<remuda::Result<News>>) {
    let mut opened = None;
    let mut scan = None;
    loop {
        match wishes.recv_timeout(PAUSE) {
            Ok(wish) => (opened, scan) = (wishes.try_iter().last().unwrap_or(wish), None),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let mut read = || {
            let Some(job) = opened else { return Overview::of(cluster).map(News::Overview) };
            let scan = match &mut scan {
                Some(scan) => scan,
                none => none.insert(cluster.job_with_id(job).scan()?),
            };
            scan.poll().map(|it| News::Report(job, report::text(&it)))
        };
        if news.send(read()).is_err() {
            return;
        }
    }
}

fn show(
    mut screen: Screen,
    stop: &Stop,
    news: &Receiver<remuda::Result<News>>,
    opened: &Sender<Option<Uuid>>,
) -> std::io::Result<()> {
    let mut terminal = Terminal::take()?;
    while !stop.is_requested() {
        for news in news.try_iter() {
            screen.problem = news.as_ref().err().map(ToString::to_string);
            match (news, &mut screen.opened) {
                (Ok(News::Overview(overview)), _) => screen.overview = overview,
                (Ok(News::Report(job, text)), Some((open, shown))) if job == *open => *shown = text,
                _ => {}
            }
        }
        terminal.draw(|size| screen.lines(size))?;
        let event = event::poll(TICK)?.then(event::read).transpose()?;
        let Some(key) = event.and_then(|it| it.as_key_press_event()) else { continue };
        let before = screen.opened_job();
        match key.code {
            KeyCode::Char('q') => break,
            KeyCode::Char('c') if key.modifiers == KeyModifiers::CONTROL => break,
            KeyCode::Up | KeyCode::Char('k') => screen.step(-1),
            KeyCode::Down | KeyCode::Char('j') => screen.step(1),
            KeyCode::Enter | KeyCode::Right => screen.open(),
            KeyCode::Esc | KeyCode::Left | KeyCode::Backspace => screen.opened = None,
            _ => {}
        }
        if screen.opened_job() != before && opened.send(screen.opened_job()).is_err() {
            return Err(std::io::Error::other("the thread that asks the cluster has ended"));
        }
    }
    Ok(())
}
