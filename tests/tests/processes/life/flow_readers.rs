//! Compares what each reader gives for the jobs of the flow with their model.

use serde_json::{Value, json};

use super::flow::{NAMES, Outcome, Whole};
use super::model::Life;
use crate::support::http::Dashboard;

fn state(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Queued => "queued",
        Outcome::Done { .. } => "done",
        Outcome::Exited(_) | Outcome::LackedInput => "failed",
        Outcome::Cancelled => "cancelled",
    }
}

fn compare_status(status: &Value, whole: &Whole) {
    for name in ["done", "failed", "cancelled"] {
        let count = whole.outcomes.iter().filter(|it| state(it) == name).count();
        assert_eq!(status[name], count, "{name} in {status}, for {whole:?}");
    }
    assert!(
        status["job"] == whole.id && (status["state"] == "done") == whole.is_done(),
        "{status}"
    );
}

fn compare_runs(runs: &Value, whole: &Whole) {
    let mut wanted = whole.outcomes.iter().enumerate();
    for run in runs.as_array().expect("runs") {
        for (row, (task, outcome)) in run["rows"].as_array().expect("rows").iter().zip(&mut wanted)
        {
            assert_eq!(
                json!([row, run["state"]]),
                json!([format!("sample=s{task}"), state(outcome)])
            );
            match outcome {
                Outcome::Done { version, .. } => assert_eq!(run["version"], *version),
                Outcome::Exited(code) => assert_eq!(run["exit_code"], *code),
                _ => {}
            }
        }
    }
    assert_eq!(wanted.next(), None);
}

impl Life {
    pub(super) fn compare_flow(&self) {
        let (home, http) = (&self.lab.site.home, Dashboard::of(&self.lab.site.home, &[]));
        let rust = remuda::blocking::Cluster::connect_to(&self.lab.site.master_address(1))
            .expect("a client");
        for (name, whole) in NAMES.into_iter().zip(&self.flow.wholes) {
            assert_eq!(home.run(&["wait", name]).exit, i32::from(!whole.is_done()), "{whole:?}");
            let get = |path: &str| http.ask(&format!("GET /api/v1/jobs/{name}{path}"), "");
            let report = get("/report").json();
            [&home.job(name), &get("").json(), &report["status"]]
                .into_iter()
                .for_each(|it| compare_status(it, whole));
            let groups = report["failures"].as_array().expect("groups").iter();
            assert_eq!(
                report["status"]["failed"],
                groups.filter_map(|it| it["tasks"].as_u64()).sum::<u64>()
            );
            compare_runs(&home.run(&["tasks", name, "--json"]).json(), whole);
            compare_runs(&get("/tasks").json(), whole);

            let all: String = whole.outcomes.iter().filter_map(Outcome::text).collect();
            if !whole.waits() {
                let results = rust.job(name).expect("the job").results_in_order();
                let printed = results.map(|it| it.expect("a result")).filter(|it| it.success());
                assert_eq!(String::from_iter(printed.map(|it| it.text().into_owned())), all);
            }
            let print = "find got -name stdout | sort | xargs -r cat; rm -r got";
            assert_eq!(self.ok(&format!("remuda logs {name} --stdout")), all);
            assert_eq!(self.ok(&format!("rm -rf got; remuda get job:{name} got; {print}")), all);
            let keep =
                format!("remuda put job:{name} kept >&2; remuda get name:kept got; remuda rm kept");
            assert_eq!(self.ok(&format!("{keep}; {print}")), all);
            for (task, text) in whole.outcomes.iter().map(Outcome::text).enumerate() {
                let Some(text) = text else { continue };
                assert_eq!(self.ok(&format!("remuda cat job:{name}/{task}/stdout")), text);
                assert_eq!(get(&format!("/tasks/{task}/log")).json()["text"], text);
            }
        }
    }
}
