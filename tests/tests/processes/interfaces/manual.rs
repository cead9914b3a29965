//! Runs the commands of the manual that need files of a test. `python/tests/test_manual.py` runs the others.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::interfaces::third_party::repository;
use crate::support::cluster::Cluster;

/// Returns a block of a page. `number` counts the blocks of that language from 0.
pub(crate) fn block(page: &str, language: &str, number: usize) -> String {
    let text = std::fs::read_to_string(repository(page)).expect("a page");
    let rest = text.split(&format!("```{language}\n")).nth(number + 1).expect("a block");
    rest.split("```").next().unwrap_or_default().to_owned()
}

#[test]
fn the_rust_program_of_the_guide_is_an_example() {
    let example = std::fs::read_to_string(repository("api/examples/hello.rs")).expect("a file");
    assert!(example.ends_with(&block("docs/guides/rust.md", "rust", 0)));
}

#[test]
fn the_examples_of_the_page_on_jobs_run() {
    let cluster = Cluster::small();
    let files = r#"
printf 'sample\na\nb\n' >samples.csv
printf '#!/bin/sh\necho "$1" >out.bam\n' >align.sh
printf '#!/bin/sh\ncat "$REMUDA_PARTS"/parts\n' >merge.sh
chmod +x *.sh
"#;
    // The test machine may be smaller than the example needs.
    let example = block("docs/guides/jobs.md", "sh", 1).replace("8G", "8M").replace("32G", "320M");
    let lines: Vec<&str> = example.lines().collect();
    let hungry = "[ $1 = a ] || python3 -c 'x = b\"x\" * (100 << 20); import time; time.sleep(1)'";
    std::fs::write(cluster.place().join("hungry"), hungry).expect("a file");
    let (submit, retry) = (lines[..2].join("\n"), lines[2]);
    let script = format!(
        "{files}cat hungry >>align.sh\n{{\n{submit}\n! remuda wait align\n{retry}\nremuda wait merge\n}} >&2\n\
         remuda logs merge --stdout"
    );
    cluster.prints(&script, "0\n1\n");
}

#[test]
fn the_example_of_the_page_on_samples_runs() {
    let (cluster, page) = (Cluster::small(), "docs/guides/samples.md");
    let files = r"mkdir reads; for n in 1 2 3; do yes @ | head -$n >reads/s$n.fq; done
                  printf 'sample,fastq\ns1,reads/s1.fq\ns2,reads/s2.fq\n' >samples.csv";
    cluster.prints(&format!("{files}\n{}", block(page, "sh", 0)), &block(page, "text", 0));
}

#[test]
fn uninstalling_removes_every_installed_file() {
    let script = format!(
        "'{0}/install' \"$(which remuda)\" prefix >&2; test -x prefix/bin/remuda\n\
         '{0}/uninstall' '' prefix >&2; find prefix ! -type d",
        repository("scripts").display()
    );
    Cluster::home().prints(&script, "");
}

#[test]
fn uninstalling_removes_data_and_configuration_only_when_asked() {
    let script = format!(
        "mkdir -p root/etc/systemd/system root/etc/remuda root/var/lib/remuda/master\n\
         touch root/etc/systemd/system/remuda-master.service root/etc/remuda/master.toml \
         root/var/lib/remuda/master/lock root/etc/hosts\n\
         '{0}' root /usr >&2; find root ! -type d | wc -l\n\
         flock root/var/lib/remuda/master/lock '{0}' root /usr yes 2>&1 | grep -c 'stop it first'\n\
         '{0}' root /usr yes >&2; find root ! -type d",
        repository("scripts/uninstall").display()
    );
    Cluster::home().prints(&script, "4\n1\nroot/etc/hosts\n");
}

fn pages(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            pages(&path, found);
        } else if path.extension().is_some_and(|it| it == "md") {
            found.push(path);
        }
    }
}

/// Commands inside a sentence have placeholders, so only their words and flags can be checked.
#[test]
fn commands_and_flags_inside_sentences_exist() {
    let cluster = Cluster::home();
    let mut all = vec![repository("README.md"), repository("CONTRIBUTING.md")];
    ["docs", "deploy", "integrations"].iter().for_each(|it| pages(&repository(it), &mut all));
    let (mut helps, mut wrong) = (BTreeMap::<Vec<String>, String>::new(), Vec::new());
    let mut help = |command: &[String]| {
        let words: Vec<&str> = command.iter().map(String::as_str).chain(["--help"]).collect();
        helps.entry(command.to_vec()).or_insert_with(|| cluster.run(&words).ok()).clone()
    };
    for page in all {
        let text = std::fs::read_to_string(&page).expect("a page");
        for span in text.split("`remuda ").skip(1).filter_map(|rest| rest.split('`').next()) {
            let words = span.split_whitespace().take_while(|word| !["--", "|"].contains(word));
            let words: Vec<&str> = words.map(|word| word.trim_matches(['[', ']', ';'])).collect();
            let mut command = Vec::new();
            for word in &words {
                if !help(&command).contains(&format!("\n  {word} ")) || word.starts_with('-') {
                    break;
                }
                command.push((*word).to_owned());
            }
            let is_word =
                words.first().is_some_and(|it| it.bytes().all(|it| it.is_ascii_lowercase()));
            let text = help(&command);
            let mut flags = words.iter().filter(|word| word.starts_with("--"));
            let is_unknown = |flag: &&str| !text.contains(flag.split('=').next().unwrap_or(flag));
            if (command.is_empty() && is_word) || flags.any(is_unknown) {
                wrong.push(format!("{}: remuda {span}", page.display()));
            }
        }
    }
    assert!(helps.len() > 30 && wrong.is_empty(), "{wrong:#?}");
}
