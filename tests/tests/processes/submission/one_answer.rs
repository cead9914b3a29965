//! Runs one table of cases through `run`, `submit`, a flow, Python and HTTP, and expects one answer from all.

use serde_json::json;

use super::front_ends::python;
use crate::support::cluster::{Cluster, CommandOutput};
use crate::support::http::Dashboard;

struct Case {
    rows: Rows,
    words: &'static [&'static str],
    /// What the tasks print, in their order. `None` if the job is refused, or fails.
    answer: Option<&'static str>,
}

enum Rows {
    Table(&'static [u8]),
    Files(&'static str),
}

const fn of_table(
    table: &'static [u8],
    words: &'static [&'static str],
    answer: Option<&'static str>,
) -> Case {
    Case { rows: Rows::Table(table), words, answer }
}

const ECHO: &[&str] = &["echo", "{s}"];
const BOTH: Option<&str> = Some("ann\nbob\n");
const HOSTILE: &[u8] = b"s\nx y; echo ran\nit's $(echo ran)\n";

const CASES: &[Case] = &[
    // Excel: CSV in a German locale, and "Unicode Text".
    of_table(b"\xef\xbb\xbfs;dose (mg, daily, oral)\r\nann;1,5\r\nbob;2\r\n;\r\n", ECHO, BOTH),
    of_table(b"\xff\xfes\0\t\0n\0\r\0\n\0\xe4\0\t\x001\0\r\0\n\0", ECHO, Some("\u{e4}\n")),
    // R's `write.table`, and pandas with its index.
    of_table(b"\"s\"\t\"n\"\n\"1\"\t\"ann\"\t1\n\"2\"\t\"bob\"\t2\n", ECHO, BOTH),
    of_table(b",s,n\n0,ann,1\n1,bob,\n", ECHO, BOTH),
    // By hand.
    of_table(b"Run 7\n\nS, a, b\n ann , 1, 2\n# second batch\nbob, 1\n", ECHO, BOTH),
    of_table(b"s\tsite\n#q2:types\tcategorical\nann\tgut\n", ECHO, None),
    of_table(b"s,n\nann,1\nbob,2\nTotal,3\n", ECHO, None),
    // Placeholders.
    of_table(b"f\nin/a.txt\n", &["echo", "{f/.}", "{f//}", r"\{g}"], Some("a in {g}\n")),
    of_table(b"s\nann\n", &["echo", "{s}", "{sampel}"], None),
    of_table(b"s\nann\n", &["sh", "-c", "echo {s} | awk '{print}'"], Some("ann\n")),
    of_table(
        HOSTILE,
        &["sh", "-c", r#"printf '[%s]' {s} "{s}""#],
        Some("[x y; echo ran][x y; echo ran][it's $(echo ran)][it's $(echo ran)]"),
    ),
    of_table(HOSTILE, &["perl", "-e", "print '{s}'"], None),
    of_table(b"s\necho ann; echo bob\n", &["sh", "-c", "{s}"], BOTH),
    Case {
        rows: Rows::Files("in/[^a]*.txt"),
        words: &["echo", "{dir}", "{stem}"],
        answer: Some("in b\nin c\n"),
    },
];

impl Case {
    /// Returns the flag for its rows, and the value. The tables lie in files with the numbers of their cases.
    fn source(&self, number: usize) -> (&'static str, String) {
        match self.rows {
            Rows::Table(_) => ("table", format!("{number}.csv")),
            Rows::Files(pattern) => ("each-file", pattern.to_owned()),
        }
    }
}

fn answer_of(said: CommandOutput) -> Option<String> {
    (said.exit == 0).then_some(said.stdout)
}

fn answer_of_job(cluster: &Cluster, job: &str) -> Option<String> {
    answer_of(cluster.run(&["wait", job]))?;
    answer_of(cluster.run(&["logs", job, "--stdout"]))
}

fn answer_of_flow(cluster: &Cluster, case: &Case, number: usize) -> Option<String> {
    let (key, value) = case.source(number);
    let flow = format!(
        "flow = 'f{number}'
         [[job]]\nname = 'each'\n{key} = '{value}'\ncommand = {}
         [[job]]\nname = 'all'\ninput = 'a=job:each/stdout'\nshell = 'cat {{inputs:a}}'\nget = 'stdout={number}.out'",
        json!(case.words)
    );
    std::fs::write(cluster.place().join(format!("{number}.toml")), flow).expect("a file");
    answer_of(
        cluster.shell(&format!(
            "remuda run --cluster .remuda --file {number}.toml >&2; cat {number}.out"
        )),
    )
}

#[test]
fn all_front_ends_give_one_answer() {
    let cluster = Cluster::small();
    let dashboard = Dashboard::of(&cluster, &[]);
    cluster.shell("mkdir in; touch in/{a,b,c}.txt").ok();
    let mut code = String::new();
    for (number, case) in CASES.iter().enumerate() {
        let (key, value) = case.source(number);
        if let Rows::Table(bytes) = case.rows {
            std::fs::write(cluster.place().join(&value), bytes).unwrap();
            cluster.run(&["put", &value, &value]).ok();
        }
        let (words, key) = (json!(case.words), key.replace('-', "_"));
        code += &format!(
            "try: print(client.submit_command({words}, {key}={value:?}).id)\nexcept ValueError: print('refused')\n"
        );
    }
    let jobs_of_python = python(&cluster, &code);
    assert_eq!(jobs_of_python.lines().count(), CASES.len());

    let mut wrong = Vec::new();
    for ((number, case), job_of_python) in CASES.iter().enumerate().zip(jobs_of_python.lines()) {
        let (key, value) = case.source(number);
        let flag = format!("--{key}={value}");
        let mut run = cluster.command(&[&["run", "-k", &flag], case.words].concat());
        run.env("XDG_STATE_HOME", cluster.place().join("state"));
        let submitted = answer_of(cluster.run(&[&["submit", &flag, "--"], case.words].concat()));
        let mut answers = vec![
            ("run", answer_of(CommandOutput::of(run.output().unwrap()))),
            ("submit", submitted.and_then(|job| answer_of_job(&cluster, job.trim()))),
            ("flow", answer_of_flow(&cluster, case, number)),
            ("Python", answer_of_job(&cluster, job_of_python)),
        ];
        // HTTP can name no local file.
        if matches!(case.rows, Rows::Table(_)) {
            let body = json!({ "command": case.words, "table": format!("name:{value}") });
            let reply = dashboard.ask("POST /api/v1/jobs", &body.to_string());
            let job = if reply.status == 400 { json!(null) } else { reply.json()["job"].clone() };
            answers.push(("HTTP", job.as_str().and_then(|job| answer_of_job(&cluster, job))));
        }
        answers.retain(|(_, answer)| answer.as_deref() != case.answer);
        wrong.extend(answers.into_iter().map(|answer| format!("case {number}: {answer:?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn submit_takes_the_items_and_commands_of_run() {
    let cluster = Cluster::small();
    for (line, wanted) in [
        ("echo ::: a 'b c'", "a\nb c\n"),
        ("'echo {/.} {#} | tr a b' ::: in/a.txt 'x;y'", "b 1\nx;y 2\n"),
        ("echo {2}{1} ::: a b ::: 1 2", "1a\n2a\n1b\n2b\n"),
        ("echo ::: a b :::+ 1 2", "a 1\nb 2\n"),
        ("echo :::: list", "x\ny\n"),
    ] {
        let script = format!(
            "printf 'x\\ny\\n' >list; run -- {line}; XDG_STATE_HOME=$PWD/state remuda run -k {line}"
        );
        cluster.prints(&script, &wanted.repeat(2));
    }
}

#[test]
fn a_repaired_command_for_items_is_read_as_in_the_submission() {
    Cluster::small().prints(
        "for repaired in echo 'echo {/} | tr a b'; do
            submit --name items -- false ::: in/a || :
            remuda retry items --failed --wait -- \"$repaired\" >&2; remuda cat job:items/0/stdout
        done",
        "in/a\nb\n",
    );
}
