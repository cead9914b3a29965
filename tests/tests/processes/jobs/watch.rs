//! Tests job updates: watching many jobs with `job_watch`, counting running tasks, and how long
//! results are kept.

use std::collections::BTreeMap;

use client::logic::jobs::{Change, JobSelector, Submission};
use client::{Client, Interest};
use cluster_tests::wait::until;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{JobId, LogIndex};
use proto::time::Duration;

use crate::support::cluster::{Cluster, LONG, kill};

#[test]
fn a_watch_reports_each_result_of_256_jobs_once_across_a_failover() {
    let cluster = Cluster::start(&["--no-restart"]);
    let leader = cluster.leader("master");
    let client = Client::connect(vec![leader.address]).unwrap();
    let mut description =
        JobDescription::new(Runtime::Noop(Noop { output_bytes: 9, ..Noop::default() }));
    description.owner = "anna".into();
    let first = client::new_job_id().unwrap();
    let jobs: Vec<JobId> = (0..256).map(|at| JobId(first.0 + at)).collect();
    for &job in &jobs {
        description.is_held = job == first;
        client.submit(Submission::new(job, &description, 5, Vec::new()).unwrap()).unwrap();
    }
    assert!(client.watch(&[first; 257], Interest::End).is_err());
    let mut watch = client.watch(&jobs, Interest::Segments).unwrap();
    let mut reported: BTreeMap<JobId, Vec<u64>> = BTreeMap::new();
    let mut ended = 0;
    let mut hear = |count| {
        until("the ends of jobs", LONG, || {
            for news in watch.next_news(Duration::from_millis(200)).unwrap() {
                reported
                    .entry(news.job)
                    .or_default()
                    .extend(news.segments.into_iter().flat_map(|it| it.tasks));
                ended += usize::from(news.is_last && news.summary.unwrap().done_count == 5);
            }
            (ended == count).then_some(())
        });
    };
    hear(255);
    // Poll once more, so that a long poll is pending at the master.
    hear(255);
    kill(leader.pid.unwrap());
    client.change(first, Change::Release).unwrap();
    hear(256);
    assert!(watch.is_over());
    for mut tasks in reported.into_values() {
        tasks.sort_unstable();
        assert_eq!(tasks, [0, 1, 2, 3, 4]);
    }

    client.forget_read("anna", first..=jobs[254]).unwrap();
    assert_eq!(client.jobs(LogIndex(0), 10).unwrap().items.len(), 1);
    assert!(client.status(JobSelector::Id(first)).unwrap_err().to_string().contains("forgotten"));
    let news = client.watch(&[first], Interest::End).unwrap().next_news(LONG).unwrap();
    assert!(news[0].is_last && news[0].summary.is_none());
}

#[test]
fn every_master_counts_running_tasks_and_shows_queued_if_there_are_none() {
    let cluster = Cluster::start(&["--workers", "1", "--slots", "2", "--no-restart"]);
    // The quick tasks make the balancer dispatch many tasks in advance.
    let job =
        cluster.submit(&["--array", "0-199", "--", "sh", "-c", "[ {index} -lt 20 ] || sleep 600"]);
    let masters = cluster.tier("master");
    let until_all_say = |running: u64, word: &str| {
        for master in &masters {
            until(&format!("{running} running at {}", master.name), LONG, || {
                let it = &cluster.run(&["jobs", "--json", "--cluster", &master.address]).json()[0];
                let table = cluster.run(&["jobs", "--cluster", &master.address]).ok();
                let says = table.lines().any(|line| line.contains(&job) && line.contains(word));
                (says && it["running"] == running && it["state"] == "running").then_some(())
            });
        }
    };
    until_all_say(2, " running ");
    kill(cluster.tier("worker")[0].pid.unwrap());
    until_all_say(0, " queued ");
}

#[test]
fn status_and_get_show_how_long_a_result_is_kept() {
    let cluster = Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]);
    for (flags, until, days) in
        [(&["--name", "n"][..], "until you remove it", None), (&[], " UTC", Some(7.0))]
    {
        let job = cluster.submit(&[flags, &["--wait", "--", "echo"]].concat());
        assert!(cluster.run(&["status", &job]).ok().contains(until));
        assert!(cluster.run(&["get", &format!("job:{job}"), &job]).stderr.contains(until));
        assert_eq!(
            cluster.job(&job)["kept_seconds"].as_f64().map(|it| (it / 86_400.0).round()),
            days
        );
    }
}
