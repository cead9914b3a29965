//! Tests of which outputs of a task are kept, in cases that need no storage.

use std::os::unix::fs::symlink;

use proto::segment::OutputContent;
use proto::status::OutputKind;

use super::*;

/// Returns the kind, name, mode and content of each output.
fn kept(end: &TaskEnd) -> Vec<(OutputKind, String, u16, String)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let one = |output: &Output| {
        let OutputContent::Packed(bytes) = &output.content else { panic!("{output:?} is stored") };
        (output.kind, text(&output.name), output.mode, text(bytes))
    };
    end.outputs.iter().map(one).collect()
}

fn stderr(end: &TaskEnd) -> String {
    let kept = kept(end).into_iter();
    kept.filter(|(kind, ..)| *kind == OutputKind::Stderr).map(|(.., text)| text).collect()
}

fn notices(end: &TaskEnd) -> String {
    kept(end).into_iter().filter(|it| it.1 == ".remuda-notices").map(|(.., text)| text).collect()
}

fn names(end: &TaskEnd) -> Vec<String> {
    kept(end).into_iter().map(|(_, name, ..)| name).collect()
}

#[test]
fn everything_that_a_task_wrote_is_kept_and_nothing_else() {
    let fixture = Fixture::new();
    let end = fixture.execute(&shell("exit 0"), 0);
    assert!(end.outputs.is_empty(), "an empty stream is no output");
    let script = "umask 022; echo out; echo err >&2; echo scratch > left; cd $REMUDA_OUTPUTS; \
                  printf 1 > b; printf 2 > a; chmod 750 a; mkdir -p d/e empty d/closed; \
                  printf 3 > d/e/f; : > none; ln -s ../../outside link; ln -s d folder-link; \
                  chmod 500 d/closed; exit 4";
    let end = fixture.execute(&shell(script), 0);
    assert_eq!(how(&end), (TaskState::Failed, 4, Cause::None), "what failed is kept as well");
    let wanted = [
        (OutputKind::Stdout, "", 0, "out\n"),
        (OutputKind::Stderr, "", 0, "err\n"),
        (OutputKind::File, ".for-get/left", 0o644, "scratch\n"),
        (OutputKind::File, "a", 0o750, "2"),
        (OutputKind::File, "b", 0o644, "1"),
        (OutputKind::Folder, "d/closed", 0o500, ""),
        (OutputKind::File, "d/e/f", 0o644, "3"),
        (OutputKind::Folder, "empty", 0o755, ""),
        (OutputKind::Link, "folder-link", 0o777, "d"),
        (OutputKind::Link, "link", 0o777, "../../outside"),
        (OutputKind::File, "none", 0o644, ""),
    ];
    let wanted = wanted.map(|(kind, name, mode, text)| (kind, name.into(), mode, text.into()));
    assert_eq!(kept(&end), wanted);
    let end = fixture.execute(&shell("rmdir $REMUDA_OUTPUTS"), 0);
    assert_eq!((how(&end).0, end.outputs.len()), (TaskState::Done, 0));
}

#[test]
fn patterns_choose_files_of_the_scratch_folder() {
    let fixture = Fixture::new();
    let script = "mkdir -p results/deep .git sub; touch a.txt b.txt c.log .hidden.txt; \
                  touch results/deep/x .git/y.txt sub/z.txt outputs/own.txt; ln -s a.txt l.txt; \
                  mkfifo pipe";
    let mut spec = shell(script);
    spec.description.outputs = vec!["*.txt".into(), "results".into(), "outputs/*.txt".into()];
    let end = fixture.execute(&spec, 0);
    assert_eq!(how(&end), (TaskState::Done, 0, Cause::None));
    assert_eq!(names(&end), ["a.txt", "b.txt", "l.txt", "own.txt", "results/deep/x"]);
    spec.description.outputs = vec!["**/*.txt".into(), "no*thing".into()];
    let end = fixture.execute(&spec, 0);
    assert_done_with_notice(&end);
    assert_eq!(names(&end), [".remuda-notices", "a.txt", "b.txt", "l.txt", "own.txt", "sub/z.txt"]);
    assert!(notices(&end).ends_with(" no*thing [unmatched_output]\n"));
}

#[test]
fn bad_outputs_do_not_affect_others_and_lost_ones_fail_the_task() {
    let fixture = Fixture::new();
    for (script, note, is_done) in [
        ("mkfifo $REMUDA_OUTPUTS/p", "p is a pipe", true),
        ("touch $REMUDA_OUTPUTS/stdout", "stdout.1", true),
        ("mkdir -p $REMUDA_OUTPUTS/stderr/a", "stderr.1", true),
        ("touch x $REMUDA_OUTPUTS/x", "x.1", true),
        ("mkdir x; touch x/y $REMUDA_OUTPUTS/x", "x.1", true),
        ("mkdir -p $REMUDA_OUTPUTS/$(seq -s / 300)", "too deep", false),
    ] {
        let mut spec = shell(&format!("echo printed; echo 1 >$REMUDA_OUTPUTS/good; {script}"));
        spec.description.outputs = vec!["x".into()];
        let end = fixture.execute(&spec, 0);
        let failed = (TaskState::Failed, 0, Cause::OutputFailed);
        if is_done {
            assert_done_with_notice(&end);
        } else {
            assert_eq!(how(&end), failed, "{script}");
        }
        let said = if is_done { notices(&end) } else { stderr(&end) };
        assert!(said.contains(note), "{note}: {said}");
        assert_eq!(kept(&end)[0].3, "printed\n");
        assert!(kept(&end).iter().any(|it| it.3 == "1\n"), "{script}");
    }
    let end = fixture.execute(&shell("mkfifo $REMUDA_OUTPUTS/p; exit 3"), 0);
    assert_eq!(how(&end), (TaskState::Failed, 3, Cause::None));
}

#[test]
fn a_task_cannot_make_the_worker_read_other_files() {
    let fixture = Fixture::new();
    let secret = fixture.file("secret");
    fs::write(&secret, "not yours").unwrap();
    symlink("/", fixture.file("root")).unwrap();
    let secret = secret.display();
    for (script, reason) in [
        ("echo printed; rm ../stdout; ln -s SECRET ../stdout", "stdout"),
        ("rm ../stdout; mkfifo ../stdout", "stdout is no longer a file"),
        ("rm -r ../scratch; ln -s ROOT ../scratch", "cannot read"),
    ] {
        let script = script.replace("SECRET", &secret.to_string());
        let script = script.replace("ROOT", &fixture.file("root").display().to_string());
        let end = fixture.execute(&shell(&script), 0);
        assert_eq!(how(&end), (TaskState::Failed, 0, Cause::OutputFailed), "{script}");
        assert!(stderr(&end).contains(reason), "{script}: {}", stderr(&end));
        assert!(kept(&end).iter().all(|(.., text)| !text.contains("not yours")));
    }
    // If the task replaced its standard error, the reason is lost.
    let end = fixture.execute(&shell("rm ../stderr; mkfifo ../stderr"), 0);
    assert_eq!(how(&end), (TaskState::Failed, 0, Cause::OutputFailed));
    assert!(end.outputs.is_empty());
    let end = fixture.execute(&shell(&format!("ln -sf {secret} $REMUDA_OUTPUTS/a")), 0);
    let link = kept(&end).into_iter().find(|(kind, ..)| *kind == OutputKind::Link).unwrap();
    assert_eq!(link.3, secret.to_string());
    assert!(notices(&end).contains("stays a link"));
}

#[test]
fn streams_are_bounded_and_waiting_for_storage_can_be_cancelled() {
    let fixture = Fixture::new();
    let marker = fixture.file("marker");
    let script = "head -c 40000000 /dev/zero; echo few >&2; echo > MARKER";
    let (cancel, thread) =
        fixture.start(shell(&script.replace("MARKER", marker.to_str().unwrap())));
    line_of(&marker);
    // There is no storage node, so a large output waits until it is cancelled.
    cancel.cancel();
    let end = thread.join().unwrap();
    assert_eq!((end.state, end.cause), (TaskState::Lost, Cause::Cancelled));
    // The folder of a cancelled attempt is put away after its slot is free.
    line_of(&fixture.kept(0).join("stderr"));
    let stdout = fs::read(fixture.kept(0).join("stdout")).unwrap();
    assert!(stdout.starts_with(&[0; 4096]) && stdout.ends_with(&[0; 4096]));
    let space = fs::metadata(fixture.kept(0).join("stdout")).unwrap();
    assert!(std::os::unix::fs::MetadataExt::blocks(&space) * 512 < 18 << 20);
    assert_eq!(fs::read(fixture.kept(0).join("stderr")).unwrap(), b"few\n");
}
