//! Says what to use for a flag of GNU parallel, xargs or `remuda submit` that `remuda run` lacks.

const ADVICE: &[(&str, &str)] = &[
    ("-a --arg-file", "name the file after the command: :::: FILE"),
    ("-m --xargs -s --max-chars", "-X gives each task as many items as fit"),
    (
        "-N -L -l --max-replace-args --max-lines",
        "use -n N; {1}, {2} and so on are the task's items",
    ),
    ("-I -i --replace --plus --rpl", crate::command::habits::CHANGE_IN_BASH),
    ("-u --ungroup --latest-line --latestline --ll", "--line-buffer prints lines while tasks run"),
    ("-d --delimiter", "turn the delimiter into NUL with tr, and use -0"),
    (
        "-r --no-run-if-empty",
        "leave it out: without items nothing runs; `grep .` drops empty lines",
    ),
    (
        "-t -v --verbose -p --interactive",
        "--dry-run prints the commands, and --tag names each line's item",
    ),
    ("--tagstring --tag-string --ctag", "--tag begins each line with its item"),
    ("--link --xapply", "write :::+ in place of the second :::"),
    ("--header --csv", "--table FILE reads a CSV or TSV file, and gives {COLUMN}"),
    ("--bar --progress --eta", "leave it out: a terminal gets a bar"),
    (
        "--joblog --resume-failed --retry-failed --reuse",
        "--resume runs what is not done, and needs no log",
    ),
    ("--results --res --files", "redirect in the command, as in 'work {} >{/.}.out'"),
    (
        "--pipe --pipepart --pipe-part --block --round-robin",
        "cut the input with `split`, and run 'work <{}' ::: PARTS",
    ),
    (
        "-S --sshlogin --sshloginfile --slf --onall --nonall",
        "start a cluster with `remuda up HOST...`, and name it with --cluster",
    ),
    (
        "--trc --transfer --transferfile --return --cleanup --output --get",
        "leave it out: tasks see this folder, and what they write comes back",
    ),
    ("--basefile --bf --input", "tasks see this folder; on a cluster, --include PATH opens more"),
    (
        "--allow-large",
        "leave it out: a file is sent when a task opens it; workers without FUSE need --copy",
    ),
    ("--wd --workdir", "tasks start in this folder; for another, write 'cd FOLDER && work {}'"),
    ("--memfree --memsuspend --load", "--mem and --cpus say what a task needs"),
    ("--delay", "limit the tasks with -j, and put `sleep` into the command"),
    ("--nice", "write `nice remuda run`"),
    ("--shuf", "pipe the items through `shuf`"),
    (
        "--name --after",
        "a run may make several jobs; `remuda submit` makes one that others can build on",
    ),
    ("--max-fails", "use --halt now,fail=N"),
    (
        "--wait --group --will-cite --no-notice --citation --gnu",
        "leave it out: it would change nothing",
    ),
];

/// Returns what to use in place of a flag.
#[must_use]
pub fn advice(flag: &str) -> Option<&'static str> {
    ADVICE
        .iter()
        .find(|(flags, _)| flags.split(' ').any(|known| known == flag))
        .map(|(_, advice)| *advice)
}
