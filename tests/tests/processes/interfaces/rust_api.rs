//! Tests the crate `remuda` and its examples against real clusters.

use std::path::Path;
use std::time::Duration;

use node::clock::Clock;
use remuda::view::{Cause, EntryKind, JobFilter, JobState, TaskState};
use remuda::{Command, ErrorKind, Limits, LockMode, Log, Retry, Source, Uuid, blocking};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::support::cluster::{Cluster, CommandOutput, Frozen, LONG, kill, program};

const MOMENT: Duration = Duration::from_millis(1);

/// Runs a test on a runtime with a single thread, which any blocking call would stop.
fn with_api(local: &Cluster, test: impl AsyncFnOnce(remuda::Cluster) -> remuda::Result<()>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let whole = async {
        test(remuda::Cluster::connect_to(&local.folder().display().to_string()).await?).await
    };
    runtime
        .block_on(async { timeout(LONG.to_std() * 2, whole).await })
        .expect("it ends")
        .expect("it works");
}

fn shell(code: &str) -> Command {
    Command::script(format!("#!/bin/sh\n{code}"))
}

#[test]
fn the_examples_run() {
    let local = Cluster::small();
    let run = |name: &str, arguments: &[&str]| {
        let example = program().with_file_name("examples").join(name);
        CommandOutput::of(local.command_of(&example, arguments).output().unwrap()).ok()
    };
    local.shell("mkdir texts; echo one two >texts/a; echo three >'texts/b c'").ok();
    assert_eq!(
        run("hello", &[]),
        crate::interfaces::manual::block("docs/guides/rust.md", "text", 0)
    );
    assert_eq!(run("pipeline", &["texts"]), "3 words\n");
    assert_eq!(run("counter", &[]), "value: 10\nregister: 10\n");
    let retried = run("retry", &[]);
    assert!(retried.contains("line 1: task 1 failed (time_limit)\n"), "{retried}");
    assert!(retried.ends_with("line 1: slept 3 s\n"), "{retried}");
}

#[test]
fn results_tell_how_each_task_ended_and_what_it_left() {
    let local = Cluster::small();
    with_api(&local, async |cluster| {
        let code = r#"echo $REMUDA_INDEX; mkdir d; echo kept >d/f; [ $REMUDA_INDEX != 30 ] || { echo bad >&2; exit 3; }"#;
        let job = cluster.submit(shell(code).array(10..=40).step(10).output("d")).await?;
        let results = job.results_in_order().collect().await?;
        let ends: Vec<_> = results.iter().map(|it| (it.index, it.exit_code, it.text())).collect();
        let wanted = [(10, 0), (20, 0), (30, 3), (40, 0)];
        assert_eq!(
            ends,
            wanted.map(|(index, code)| (index, Some(code), format!("{index}\n").into()))
        );
        assert!(results[0].files.iter().any(|it| it.name == "d/f" && it.kind == EntryKind::File));
        assert_eq!(cluster.read(&results[0].outputs.join("d/f")).await?, b"kept\n");
        assert_eq!(job.result(2).await?.as_ref(), Some(&results[2]));
        assert_eq!(
            results[2].clone().check().unwrap_err().to_string(),
            "task 2 failed (exit code 3): bad"
        );
        assert_eq!(job.wait_for_success().await.unwrap_err().kind(), ErrorKind::Unsuccessful);
        assert_eq!(job.result(4).await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(job.logs(4).next().await.unwrap_err().kind(), ErrorKind::NotFound);

        let retry = job.retry(&Retry::failed()).await?.unwrap();
        assert_eq!(retry.results().next().await?.map(|it| (it.task, it.index)), Some((0, 30)));
        assert!(job.retry(&Retry::cancelled()).await?.is_none());

        // A wait for a job that can never start ends with the reason.
        let stuck = cluster.submit(Command::new("true").after(job.id())).await?;
        assert!(stuck.wait().await.unwrap_err().to_string().contains("waits for job"));
        assert_eq!(stuck.results().next().await.unwrap_err().kind(), ErrorKind::Unsuccessful);
        stuck.cancel().await?;
        let cancelled = stuck.results().collect().await?;
        assert_eq!((cancelled[0].state, cancelled[0].exit_code), (TaskState::Cancelled, None));
        stuck.forget().await?;
        assert_eq!(stuck.wait().await.unwrap_err().kind(), ErrorKind::NotFound);
        assert_eq!(stuck.results().next().await.unwrap_err().kind(), ErrorKind::NotFound);

        // Output that is cut must not pass for whole.
        let loud = cluster.submit(&shell("head -c 17M /dev/zero | tee /dev/stderr")).await?;
        let result = loud.results().next().await?.unwrap().check()?;
        assert_eq!((result.stdout.len(), result.is_stderr_cut), (17 << 20, true));
        assert!(cluster.read(&loud.outputs().join("0/stderr")).await.is_err());
        Ok(())
    });
}

#[test]
fn lines_arguments_and_inputs_arrive_unchanged() {
    let local = Cluster::small();
    std::fs::write(local.place().join("name:local"), "local\n").unwrap();
    with_api(&local, async |cluster| {
        for lines in [&["1", "2"][..], &["two\nlines", " $(x) ", "", "é\r"], &["a\nb"]] {
            let results = cluster.run(shell(r#"printf %s "$REMUDA_LINE""#).lines(lines)).await?;
            assert_eq!(results.iter().map(|it| it.text()).collect::<Vec<_>>(), lines);
        }
        let stored = cluster.put_bytes("stored\n", "text").await?;
        let mut command = shell(r#"cat - "$REMUDA_INPUTS"/*; echo "$WORD" "$1""#);
        command.stdin(Source::name("text")).input("a", local.place().join("name:local"));
        command.input("b", stored.source()).env("WORD", "old").env("WORD", "new").arg("a  b");
        assert_eq!(cluster.run(&command).await?[0].text(), "stored\nlocal\nstored\nnew a  b\n");
        let wrong =
            cluster.submit(command.input("c", Path::new("/no/such/file"))).await.unwrap_err();
        assert_eq!(wrong.kind(), ErrorKind::Invalid);
        assert_eq!(
            cluster.read(&Source::name("none")).await.unwrap_err().kind(),
            ErrorKind::NotFound
        );
        Ok(())
    });
}

#[test]
fn dropped_futures_lose_nothing() {
    let local = Cluster::small();
    with_api(&local, async |cluster| {
        let (mut command, id) = (Command::new("echo"), Uuid::from_u128(77));
        command.arg("{index}").array(0..300).id(id);
        let _ = timeout(Duration::ZERO, cluster.submit(&command)).await;
        let job = cluster.submit(&command).await?;
        assert_eq!(cluster.jobs(JobFilter::All, 9).await?.jobs.len(), 1);
        let (mut results, mut seen, mut dropped_count) = (job.results(), Vec::new(), 0);
        loop {
            match timeout(MOMENT, results.next()).await {
                Ok(result) => {
                    seen.extend(result?.map(|it| it.text().trim().parse::<u64>().unwrap()))
                }
                Err(_) => dropped_count += 1,
            }
            if seen.len() == 300 {
                break;
            }
        }
        seen.sort_unstable();
        assert!(
            dropped_count > 0 && seen.into_iter().eq(0..300) && results.next().await?.is_none()
        );

        let slow = cluster
            .submit(shell("echo early; exec sleep 600").limits(Limits::new().grace(MOMENT)))
            .await?;
        let mut logs = slow.logs(0);
        assert_eq!(logs.next().await?, Some(Log::Stdout(b"early\n".to_vec())));
        for _ in 0..100 {
            assert!(timeout(MOMENT, slow.wait()).await.is_err());
        }
        assert_eq!((slow.result(0).await?, slow.running().await?.tasks.len()), (None, 1));
        slow.cancel().await?;
        assert_eq!(slow.wait().await?.state, JobState::Cancelled);
        assert_eq!(logs.collect().await?, [Log::Ended(TaskState::Cancelled)]);

        let held = cluster.lock("door", LockMode::Exclusive).await?;
        assert!(timeout(MOMENT * 300, cluster.lock("door", LockMode::Exclusive)).await.is_err());
        assert!(cluster.try_lock("door", LockMode::Shared).await?.is_none());
        let token = held.token();
        drop(held);
        assert!(cluster.lock("door", LockMode::Exclusive).await?.token() > token);
        Ok(())
    });
}

#[test]
#[ignore = "make test-long"]
fn many_waits_neither_starve_requests_nor_miss_a_takeover() {
    let local = Cluster::start(&["--masters", "3", "--workers", "1"]);
    with_api(&local, async |cluster| {
        let gate = cluster.submit(Command::new("true").hold(true)).await?;
        let (mut waits, mut jobs) = (JoinSet::new(), Vec::new());
        for number in 0..300 {
            let job =
                cluster.submit(Command::new("echo").arg(number.to_string()).hold(true)).await?;
            jobs.push(job.clone());
            waits.spawn(async move { job.wait_for_success().await });
        }
        let feeds: Vec<_> = jobs.iter().take(40).map(remuda::Job::results).collect();
        sleep(MOMENT * 200).await;
        assert!(gate.status().await?.held);
        kill(local.leader("master").pid.unwrap());
        for job in &jobs {
            job.release().await?;
        }
        assert_eq!(waits.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.len(), 300);
        for (number, feed) in feeds.into_iter().enumerate() {
            assert_eq!(feed.collect().await?[0].text(), format!("{number}\n"));
        }
        Ok(())
    });
}

#[test]
fn the_runtime_goes_on_while_the_masters_stand_still() {
    let local = Cluster::small();
    with_api(&local, async |cluster| {
        let cluster = cluster.with_timeout(Duration::from_secs(2));
        let job = cluster.submit(Command::new("true").hold(true)).await?;
        let lock = cluster.lock("door", LockMode::Shared).await?;
        let _frozen = Frozen::freeze(local.leader("master").pid.unwrap());
        // The release of a lock waits for the masters, and so would a blocking request.
        let (clock, mut ticks) = (Clock::start(), 0);
        drop(lock);
        assert!(clock.now().0 < 2_900_000, "the drop has waited");
        let wait = tokio::spawn(async move { job.wait().await });
        while !wait.is_finished() {
            sleep(MOMENT * 10).await;
            ticks += 1;
        }
        assert_eq!(wait.await.unwrap().unwrap_err().kind(), ErrorKind::Unreachable);
        assert!(ticks > 5, "{ticks}");
        Ok(())
    });
}

#[test]
fn one_connection_serves_threads_and_runtimes() {
    let local = Cluster::small();
    let mut kept = None;
    with_api(&local, async |cluster| {
        // Blocking calls inside a runtime are impolite, but they work.
        let job = cluster.blocking().submit(Command::new("echo").array(0..300))?;
        assert_eq!(
            job.results().filter(|it| it.as_ref().is_ok_and(|it| it.success())).count(),
            300
        );
        drop(blocking::Cluster::connect_to(&local.folder().display().to_string())?);
        // The runtime ends although this wait is open.
        let held = cluster.submit(Command::new("true").hold(true)).await?;
        kept = Some((cluster, held.clone()));
        tokio::spawn(async move { held.wait().await });
        sleep(MOMENT * 50).await;
        Ok(())
    });
    let (cluster, held) = kept.unwrap();
    let job = cluster.blocking().job_with_id(held.id());
    assert_eq!(job.wait_timeout(MOMENT).unwrap(), None);
    with_api(&local, async |_| held.release().await.map(drop));
    assert!(job.wait_timeout(Duration::MAX).unwrap().unwrap().success());
    let limited = cluster
        .blocking()
        .submit(Command::new("sleep").arg("600").time_limit(MOMENT * 100))
        .unwrap();
    assert_eq!(limited.results().next().unwrap().unwrap().cause, Some(Cause::TimeLimit));
}

#[test]
fn the_async_api_stores_plans_controls_and_inspects() {
    let local = Cluster::small();
    with_api(&local, async |cluster| {
        cluster.set_secret("KEY", "hidden").await?;
        assert_eq!(cluster.secrets().await?[0].name, "KEY");
        cluster.remove_secret("KEY").await?;
        cluster.set_value("k/1", "one").await?;
        assert_eq!(cluster.values("k/").await?[0].bytes, b"one");
        cluster.remove_value("k/1").await?;
        assert!(cluster.values("k/").await?.is_empty() && cluster.secrets().await?.is_empty());

        let mut command = shell("echo $REMUDA_INDEX; test $REMUDA_INDEX != 1");
        let commands = [command.array(0..4).hold(true).name("j").clone()];
        assert_eq!(cluster.plan(&commands).await?[0].tasks, 4);
        let job = cluster.submit_all(&commands).await?.remove(0);
        assert!(job.wait_timeout(MOMENT).await?.is_none());
        assert!(job.explain(None).await?.to_string().contains("held"));
        job.cancel_tasks(std::iter::once(3..4)).await?;
        assert_eq!(job.set_priority(7).await?.priority, 7);
        job.release().await?;
        let status = job.wait().await?;
        assert_eq!((status.done, status.failed, status.cancelled), (2, 1, 1));
        assert_eq!(job.tasks(Some(TaskState::Failed)).await?.len(), 1);
        assert_eq!((job.failures().await?.len(), job.accounting().await?.tasks.len()), (1, 3));

        let script = "#!/bin/sh\n#REMUDA --cpus 2\ntrue";
        let retry = job.retry(Retry::failed().script(script, [""; 0])).await?.unwrap();
        assert!(
            retry.notes().iter().any(|it| it.contains("no #REMUDA line")),
            "{:?}",
            retry.notes()
        );
        assert_eq!(retry.whole_job().await?.id(), job.id());
        retry.wait_for_success().await?;

        let to = local.place().join("fetched");
        cluster.get(&job.outputs(), &to).await?;
        assert_eq!(std::fs::read(to.join("2/stdout")).unwrap(), b"2\n");
        cluster.put(&to, "kept").await?;
        assert_eq!(cluster.names("").await?[0].name, "kept");
        let refused =
            cluster.export(&Source::name("kept"), "https://a/b", false).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Invalid);
        cluster.remove_name("kept").await?;
        assert!(cluster.names("").await?.is_empty());
        let answering: usize = cluster.health().await?.tiers.iter().map(|it| it.answering).sum();
        assert_eq!(cluster.nodes().await?.len(), answering);
        Ok(())
    });
}

#[test]
fn results_in_order_take_turns_between_a_job_and_its_retry() {
    let local = Cluster::small();
    // Cancelled tasks always arrive together, and done ones if they share a segment.
    let script = "remuda submit --name turns --hold --array 0-39 -- echo {index}
        for task in $(seq 1 2 39); do remuda cancel turns/$task; done; remuda release turns
        remuda wait turns || true; remuda cancel $(remuda retry turns --cancelled --mem 900G)";
    for script in [script, "remuda retry turns --cancelled --mem 50M; remuda wait turns"] {
        local.shell(script).ok();
        with_api(&local, async |cluster| {
            let results = cluster.job("turns").await?.results_in_order().collect().await?;
            assert_eq!(Vec::from_iter(results.iter().map(|it| it.task)), Vec::from_iter(0..40));
            Ok(())
        });
    }
}
