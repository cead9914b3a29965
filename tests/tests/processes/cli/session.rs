//! Snapshot tests of command transcripts: each command line, its output and its exit code.
//!
//! Values that vary between runs are masked: IDs, ports, times, long numbers, the user and the
//! folder. IDs are numbered in order of appearance, so two mentions of one job still match.
//! `UPDATE_EXPECT=1` rewrites the snapshot for review.

use std::path::{Path, PathBuf};

use crate::support::cluster::{Cluster, CommandOutput};

/// The length of a UUID in characters.
const UUID: usize = 36;

/// The number of digits from which a number is masked as a timestamp or similar.
const LONG_NUMBER: usize = 10;

/// A transcript in progress.
pub(super) struct Session<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    /// The IDs seen so far. Each is shown as its position.
    ids: Vec<String>,
    text: String,
}

impl<'a> Session<'a> {
    /// Creates an empty transcript, to be compared with `snapshots/NAME.txt`.
    pub(super) fn new(cluster: &'a Cluster, name: &'static str) -> Session<'a> {
        Session { cluster, name, ids: Vec::new(), text: String::new() }
    }

    /// Runs a command and records its output.
    pub(super) fn run(&mut self, line: &str) -> CommandOutput {
        let said = self.cluster.run(&words(line).iter().map(String::as_str).collect::<Vec<_>>());
        self.write(line, &said, false);
        said
    }

    /// Like `run`, but masks every number. For output that depends on the machine.
    pub(super) fn run_numbers(&mut self, line: &str) {
        let said = self.cluster.run(&words(line).iter().map(String::as_str).collect::<Vec<_>>());
        self.write(line, &said, true);
    }

    fn write(&mut self, line: &str, said: &CommandOutput, without_numbers: bool) {
        let mut mask = |text: &str| {
            let masked = self.mask(text);
            if without_numbers { squeeze(&units(&numbers(&masked, 1))) } else { masked }
        };
        let (stdout, stderr) = (mask(&said.stdout), mask(&said.stderr));
        self.text.push_str(&format!("$ remuda {line}\n{stdout}"));
        if !stderr.is_empty() {
            self.text.push_str(&format!("--- standard error\n{stderr}"));
        }
        if said.exit != 0 {
            self.text.push_str(&format!("--- exit code {}\n", said.exit));
        }
        self.text.push('\n');
        assert!(!self.text.contains('\x1b'), "colours without a terminal: {said:?}");
    }

    fn mask(&mut self, text: &str) -> String {
        let place = self.cluster.place().display().to_string();
        let text = ports(&self.uuids(&text.replace(&place, "HOME")));
        let masked = numbers(&words_of_this_run(&text), LONG_NUMBER);
        // Masked values vary in width, which would shift the columns between runs.
        if masked == text && !text.contains(":PORT") { masked } else { squeeze(&masked) }
    }

    /// Replaces each ID with its position, padded to the same width.
    fn uuids(&mut self, text: &str) -> String {
        let mut masked = String::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            match rest.get(..UUID).filter(|it| is_uuid(it)) {
                Some(id) => {
                    let known = self.ids.iter().position(|it| it == id);
                    let position = known.unwrap_or_else(|| {
                        self.ids.push(id.to_owned());
                        self.ids.len() - 1
                    });
                    masked.push_str(&format!("id-{:-<33}", position + 1));
                    rest = &rest[UUID..];
                }
                None => {
                    masked.push(first);
                    rest = &rest[first.len_utf8()..];
                }
            }
        }
        masked
    }

    /// Compares the transcript with its snapshot.
    #[track_caller]
    pub(super) fn end(self) {
        check(self.name, &self.text);
    }
}

/// Compares a text with its snapshot, or rewrites the snapshot with `UPDATE_EXPECT=1`.
#[track_caller]
pub(super) fn check(name: &str, text: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/processes/cli/snapshots");
    let path: PathBuf = folder.join(format!("{name}.txt"));
    // The help has trailing spaces, which files in this repository may not have.
    let text: String = text.lines().map(|line| format!("{}\n", line.trim_end())).collect();
    expect_test::expect_file![path].assert_eq(&text);
}

/// Splits a line as a shell would. Only single quotes are supported.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (at, part) in line.split('\'').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

fn is_uuid(text: &str) -> bool {
    text.bytes().enumerate().all(|(at, byte)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte),
    })
}

/// Masks the ports of addresses and the paths of sockets.
fn ports(text: &str) -> String {
    let is_of_path = |it: char| it.is_ascii_alphanumeric() || "/-.".contains(it);
    let text =
        each_run(text, is_of_path, |it| it.starts_with("///tmp/remuda-").then_some("//SOCKET"));
    let mut parts = text.split("127.0.0.1:");
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        masked.push_str("127.0.0.1:PORT");
        masked.push_str(part.trim_start_matches(|it: char| it.is_ascii_digit()));
    }
    masked
}

/// Masks ages such as `12s`, measured times and the user's name.
fn words_of_this_run(text: &str) -> String {
    let is_word = |it: char| !it.is_whitespace() && !"\",:{}".contains(it);
    let masked = each_run(text, is_word, |word| {
        let is_age = word.strip_suffix(['s', 'm', 'h']).is_some_and(is_number);
        let is_user = word.split_once('@').is_some_and(|(user, _)| !user.is_empty());
        match (is_age, is_user) {
            (true, _) => Some("AGE"),
            (_, true) => Some("USER@HOST"),
            _ => None,
        }
    });
    times(&masked)
}

/// Masks measurements that have a unit: seconds with a decimal point, and sizes.
fn times(text: &str) -> String {
    let mut words: Vec<String> = text.split(' ').map(str::to_owned).collect();
    for at in 1..words.len() {
        let unit = words[at].clone();
        if !is_number(&words[at - 1]) {
            continue;
        }
        if words[at - 1].contains('.') && (unit == "s" || unit.starts_with("s\n")) {
            words[at - 1] = "#.#".to_owned();
        }
        if let Some(rest) = ["KiB", "MiB", "GiB", "TiB"].iter().find_map(|it| unit.strip_prefix(it))
        {
            words[at - 1] = "#".to_owned();
            words[at] = format!("BYTES{rest}");
        }
    }
    words.join(" ")
}

/// Returns true for digits with at most one decimal point between them.
fn is_number(text: &str) -> bool {
    let is_digits = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
    match text.split_once('.') {
        Some((whole, part)) => is_digits(whole) && is_digits(part),
        None => is_digits(text),
    }
}

/// Masks the units of sizes and times whose numbers are already masked.
fn units(text: &str) -> String {
    let mask = |text: String, unit: &str, word: &str| {
        let (amid, at_end) = (format!("# {unit} "), format!("# {unit}\n"));
        text.replace(&amid, &format!("{word} ")).replace(&at_end, &format!("{word}\n"))
    };
    let text = text.replace("#.#", "#");
    let bytes = ["B", "KiB", "MiB", "GiB", "TiB"];
    let text = bytes.iter().fold(text, |text, unit| mask(text, unit, "# BYTES"));
    ["µs", "ms", "s"].iter().fold(text, |text, unit| mask(text, unit, "TIME"))
}

/// Masks numbers with at least `digits` digits.
fn numbers(text: &str, digits: usize) -> String {
    each_run(text, |it| it.is_ascii_digit(), |run| (run.len() >= digits).then_some("#"))
}

/// Replaces each run of characters that match `is_in` with the result of `replace`, if any.
fn each_run(
    text: &str,
    is_in: impl Fn(char) -> bool,
    replace: impl Fn(&str) -> Option<&'static str>,
) -> String {
    let mut masked = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let outside = rest.find(&is_in).unwrap_or(rest.len());
        masked.push_str(&rest[..outside]);
        rest = &rest[outside..];
        let inside = rest.find(|it| !is_in(it)).unwrap_or(rest.len());
        let run = &rest[..inside];
        masked.push_str(replace(run).unwrap_or(run));
        rest = &rest[inside..];
    }
    masked
}

/// Collapses runs of more than two spaces to two.
fn squeeze(text: &str) -> String {
    let mut text = text.to_owned();
    while text.contains("   ") {
        text = text.replace("   ", "  ");
    }
    text
}

#[test]
fn masks_hide_only_values_that_vary_between_runs() {
    let cluster = Cluster::home();
    let mut session = Session::new(&cluster, "none");
    let one = "6ba7b810-9dad-41d1-80b4-00c04fd430c8";
    let other = "00000000-0000-0000-0000-000000000001";
    let masked = session.mask(&format!("{one} {other} {one}"));
    let ids: Vec<&str> = masked.split(' ').collect();
    assert!(ids[0] == ids[2] && ids[0] != ids[1] && ids[0].len() == one.len(), "{masked}");
    assert_eq!(session.mask("tcp://127.0.0.1:4711    x"), "tcp://127.0.0.1:PORT  x");
    assert_eq!(session.mask("time  0.25 s\n"), "time  #.# s\n");
    assert_eq!(session.mask("within 10.001 s"), "within #.# s");
    assert_eq!(
        session.mask("1. of 3, 0.1.0, 17, 0.5 CPUs, 90 s"),
        "1. of 3, 0.1.0, 17, 0.5 CPUs, 90 s"
    );
    assert_eq!(session.mask("owner me@here  12s"), "owner USER@HOST  AGE");
    assert_eq!(session.mask("2 CPUs and 23.5 GiB, 1 TiB"), "2 CPUs and # BYTES, # BYTES");
    assert_eq!(units("# BYTES of # B\n"), "# BYTES of # BYTES\n");
    assert_eq!(units("#.# ms  # µs\n# s\n# slots\n"), "TIME  TIME\nTIME\n# slots\n");
    assert_eq!(session.mask("1763749556123456 us"), "# us");
    assert_eq!(session.mask("a    b"), "a    b", "columns stay where nothing was masked");
    let place = cluster.place().join("x");
    assert_eq!(session.mask(&place.display().to_string()), "HOME/x");
    assert_eq!(words("a 'b  c' d"), ["a", "b  c", "d"]);
}
