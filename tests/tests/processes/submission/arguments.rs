//! Tests the length limit of arguments: every accepted job must be able to start.

use crate::support::cluster::Cluster;

#[test]
fn an_argument_may_have_131_071_bytes_after_substitution() {
    let cluster = Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]);
    let submit = |line_bytes: usize, argument: &str| {
        let lines = format!("x\n{}\n", "x".repeat(line_bytes));
        std::fs::write(cluster.place().join("lines"), lines).unwrap();
        cluster.run(&[
            "submit",
            "--wait",
            "--each-line",
            "lines",
            "--",
            "sh",
            "-c",
            "echo ${#0}",
            argument,
        ])
    };
    for (line_bytes, argument) in [(131_071, "{line}"), (65_535, "{line}{index}{line}")] {
        submit(line_bytes, argument).ok();
        assert_eq!(cluster.run(&["logs", "last/1"]).ok(), "131071\n");
        let said = submit(line_bytes, &format!("+{argument}"));
        assert!(said.exit == 2 && said.stderr.contains("131072 bytes with line 2"), "{said:?}");
    }
}

#[test]
fn the_library_refuses_arguments_and_variables_too_long_for_linux() {
    let is_accepted = |argument_bytes: usize, value_bytes: usize| {
        let mut command = remuda::Command::new("true");
        command.arg("x".repeat(argument_bytes)).env("A", "x".repeat(value_bytes)).check().is_ok()
    };
    assert!(is_accepted(131_071, 131_069));
    assert!(!is_accepted(131_072, 0) && !is_accepted(0, 131_070));
}
