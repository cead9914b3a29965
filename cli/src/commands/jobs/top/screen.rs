//! The content of `remuda top`, for a terminal and for a pipe.

use node::display::span;
use proto::time::Duration;
use remuda::Uuid;
use remuda::blocking::Cluster;
use remuda::view::{Health, HealthState, JobSearch, JobState, JobStatus, plain_text};
use terminal::output::human::Table;

use super::window::Size;

const COLUMNS: [&str; 8] =
    ["JOB", "STATE", "PROGRESS", "TASKS", "FAILED", "RUNNING", "TIME", "OWNER"];

/// The most unfinished and finished jobs in the list.
const UNFINISHED: u32 = 200;
const FINISHED: u32 = 20;

pub(super) struct Overview {
    health: Health,
    /// The unfinished jobs, then the newest finished ones.
    jobs: Vec<JobStatus>,
    is_cut: bool,
}

pub(super) struct Screen {
    pub(super) overview: Overview,
    /// The job whose report is shown, with its text.
    pub(super) opened: Option<(Uuid, String)>,
    /// The reason why the last look has failed.
    pub(super) problem: Option<String>,
    /// The selection follows its job when the list changes.
    selected: Option<Uuid>,
    scrolled: usize,
}

impl Overview {
    pub(super) fn of(cluster: &Cluster) -> remuda::Result<Overview> {
        let list = |is_final: bool, limit| {
            let mut search = JobSearch::default();
            search.states.extend(JobState::ALL.iter().filter(|it| it.is_final() == is_final));
            cluster.search(&search, limit)
        };
        let mut unfinished = list(false, UNFINISHED)?;
        let finished = list(true, FINISHED)?.jobs;
        unfinished.jobs.retain(|job| finished.iter().all(|it| it.job != job.job));
        Ok(Overview {
            health: cluster.health()?,
            jobs: [unfinished.jobs, finished].concat(),
            is_cut: unfinished.is_cut,
        })
    }

    pub(super) fn text(&self) -> String {
        let mut table = Table::new(&COLUMNS);
        self.jobs.iter().for_each(|job| table.row(cells(job).into()));
        format!("{}\n\n{}", self.summary().join("\n"), table.render())
    }

    fn summary(&self) -> Vec<String> {
        let tiers = self
            .health
            .tiers
            .iter()
            .filter(|it| it.state != HealthState::Ok || it.tier == remuda::view::Tier::Worker);
        let tiers = tiers
            .map(|it| format!("{}: {} of {} answer; {}", it.tier, it.answering, it.nodes, it.text));
        let cut =
            self.is_cut.then(|| format!("only the newest {UNFINISHED} unfinished jobs are listed"));
        let lines =
            [format!("the cluster is {}", self.health.state)].into_iter().chain(tiers).chain(cut);
        lines.map(|it| plain_text(it.as_bytes())).collect()
    }
}

impl Screen {
    pub(super) fn new(overview: Overview) -> Screen {
        Screen { overview, opened: None, problem: None, selected: None, scrolled: 0 }
    }

    pub(super) fn opened_job(&self) -> Option<Uuid> {
        self.opened.as_ref().map(|(job, _)| *job)
    }

    fn position(&self) -> usize {
        self.overview.jobs.iter().position(|it| Some(it.job) == self.selected).unwrap_or(0)
    }

    /// Moves the selection, or scrolls the report.
    pub(super) fn step(&mut self, lines: isize) {
        if self.opened.is_some() {
            self.scrolled = self.scrolled.saturating_add_signed(lines);
        } else if let Some(job) =
            self.overview.jobs.get(self.position().saturating_add_signed(lines))
        {
            self.selected = Some(job.job);
        }
    }

    pub(super) fn open(&mut self) {
        if self.opened.is_none()
            && let Some(job) = self.overview.jobs.get(self.position())
        {
            (self.opened, self.scrolled) = (Some((job.job, "reading…".into())), 0);
        }
    }

    /// Returns one line for each row of the terminal.
    pub(super) fn lines(&mut self, Size { columns, rows }: Size) -> Vec<String> {
        let stale = self.problem.iter().map(|it| format!("not current: {it}"));
        let mut lines: Vec<String> =
            stale.map(|it| plain_text(it.as_bytes()).replace('\n', " ")).collect();
        let keys = if let Some((_, report)) = &self.opened {
            let wrapped = |line: &str| {
                let letters: Vec<char> = line.replace('\t', " ").chars().chain([' ']).collect();
                letters.chunks(columns.max(1)).map(String::from_iter).collect::<Vec<_>>()
            };
            let report: Vec<String> =
                plain_text(report.as_bytes()).lines().flat_map(wrapped).collect();
            self.scrolled =
                self.scrolled.min((lines.len() + report.len() + 1).saturating_sub(rows));
            lines.extend(report.into_iter().skip(self.scrolled));
            "↑↓ scroll   Esc back   q quit"
        } else {
            let text = self.overview.text();
            let all: Vec<&str> = text.lines().collect();
            let (head, jobs) = all.split_at(all.len() - self.overview.jobs.len());
            lines.extend(head.iter().map(|it| format!("  {it}")));
            let hidden = (lines.len() + self.position() + 2).saturating_sub(rows);
            let marked =
                |(at, job)| format!("{} {job}", if at == self.position() { '>' } else { ' ' });
            lines.extend(jobs.iter().enumerate().skip(hidden).map(marked));
            "↑↓ select   Enter report   q quit"
        };
        lines.resize(rows.saturating_sub(1), String::new());
        lines.push(keys.to_owned());
        lines
    }
}

fn cells(job: &JobStatus) -> [String; 8] {
    let name = if job.name.is_empty() {
        format!("{:.8}", job.job.to_string())
    } else {
        format!("{:.24}", job.name)
    };
    let percent = ((job.done + job.failed) * 100 / job.tasks.max(1)) as usize;
    [
        name,
        job.label().to_owned(),
        format!("{:·<10} {percent}%", "█".repeat(percent / 10)),
        job.tasks.to_string(),
        job.failed.to_string(),
        job.running.to_string(),
        span(Duration::from_std(job.duration.unwrap_or(job.age))),
        job.owner.clone(),
    ]
    .map(|it| plain_text(it.as_bytes()).replace(['\n', '\t'], " "))
}
