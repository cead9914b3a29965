//! The model of what the user should have, and its comparison with the cluster.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::flow::Flow;
use super::sheet::Sheet;
use crate::support::lab::{Equipment, Lab};

/// The bytes of trees, segments and live sets that the model does not count.
const SLACK_BYTES: u64 = 400_000;

/// The bytes of the standard error of an attempt that fails. They are too many for a segment.
pub(super) const STREAM_BYTES: u64 = 70_000;

/// A job. Each task prints its tag and index, and repeats that line in the output `out`.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) tag: String,
    pub(super) task_count: u64,
    pub(super) output_bytes: u64,
    pub(super) is_named: bool,
    /// True if both attempts of each task have failed. Each also left random bytes in `scrap`.
    pub(super) has_failed: bool,
}

pub(super) struct Life {
    pub(super) lab: Lab,
    pub(super) rng: Rng,
    /// The names. Each has the content of the local folder `names/NAME`.
    pub(super) names: Vec<String>,
    /// The jobs with their UUIDs, in the order of submission.
    pub(super) jobs: Vec<(String, Job)>,
    pub(super) flow: Flow,
    pub(super) sheet: Sheet,
    /// The name of the job with checkpoints, and its next step. Each step so far is a job.
    pub(super) long_task: Option<(String, u64)>,
    /// The days by which the master's clock is ahead.
    pub(super) days: u64,
    tags: BTreeMap<&'static str, u64>,
}

impl Life {
    pub(super) fn begin(seed: u64, equipment: Equipment) -> Life {
        let (lab, rng) = (Lab::start(2, equipment), Rng::with_seed(seed));
        lab.site.ok("mkdir names; remuda cluster setting fold_segments 4");
        Life {
            lab,
            rng,
            names: Vec::new(),
            jobs: Vec::new(),
            flow: Flow::default(),
            sheet: Sheet::default(),
            long_task: None,
            days: 0,
            tags: BTreeMap::new(),
        }
    }

    /// Returns a word that is not part of any other.
    pub(super) fn tag(&mut self, kind: &'static str) -> String {
        let count = self.tags.entry(kind).or_default();
        *count += 1;
        format!("{kind}{count:05}")
    }

    #[track_caller]
    pub(super) fn ok(&self, script: &str) -> String {
        self.lab.site.ok(script)
    }

    /// Brings the cluster to rest, sweeps, and checks that it has all that the model has, and no more.
    pub(super) fn compare(&mut self) {
        self.lab.follow_hints();
        self.ok("remuda ring sweep --wait");
        for name in &self.names {
            self.ok(&format!("rm -rf got; remuda get name:{name} got; diff -r got names/{name}"));
        }
        self.jobs.iter().for_each(|(id, job)| self.compare_job(id, job));
        self.compare_flow();
        self.compare_sheet();
        self.lab.site.await_ok("remuda check --json >found || { cat found; false; }");
        let found = self.lab.site.home.shell("cat found").json();
        let step_count = self.long_task.as_ref().map_or(0, |it| it.1 as usize - 1);
        assert_eq!(found["findings"], serde_json::json!([]));
        assert!(
            found["names"] == self.names.len()
                && found["jobs"]
                    == self.jobs.len() + self.flow.jobs.len() + self.sheet.job_count() + step_count,
            "{found}"
        );

        let sizes = self.ok("find names -type f -printf '%s\n'");
        let of_names: u64 = sizes.lines().map(|it| it.parse::<u64>().expect("a size")).sum();
        let of_task = |it: &Job| {
            it.output_bytes + u64::from(it.has_failed) * 2 * (it.output_bytes + STREAM_BYTES)
        };
        let of_jobs: u64 = self.jobs.iter().map(|(_, it)| it.task_count * of_task(it)).sum();
        let (used, most) = (self.lab.used_bytes(), 2 * (of_names + of_jobs + SLACK_BYTES));
        assert!(used <= most, "space does not come back: {used} bytes, for at most {most}");
    }

    fn compare_job(&self, id: &str, Job { tag, task_count, output_bytes, has_failed, .. }: &Job) {
        // While its retry is listed, a job has the outcomes of that.
        let has_failed = *has_failed && self.jobs.iter().filter(|it| it.1.tag == *tag).count() == 1;
        self.ok(&format!(
            "for task in $(seq 0 $(({task_count} - 1))); do
               remuda cat job:{id}/$task/out | cmp - <(yes {tag}-$task | head -c {output_bytes})
               if {has_failed}; then test $(remuda cat job:{id}/$task/scrap | wc -c) = {output_bytes}; fi
             done
             remuda logs {id} --stdout | diff - <(seq -f {tag}-%g 0 $(({task_count} - 1)))
             if {has_failed}; then
               test $(remuda cat job:{id}/0@1/scrap | wc -c) = {output_bytes}
               remuda logs {id}/0 --attempts >streams 2>&1 || true
               test $(wc -c <streams) -gt $((2 * {STREAM_BYTES}))
             fi"
        ));
    }
}
