//! Checks comments and pages against the rules of plain English that a pattern can check. See
//! `docs/style.md` for all rules.

use crate::none;
use crate::source::{Source, has_word, tree};

/// Phrases to avoid, each with its remedy.
const AVOIDED: &[(&[&str], &str)] = &[
    (&["whoever", "whomever", "whatever"], "name who acts"),
    (&["is looked", "is asked", "is waited", "is told"], "use the active voice"),
    (&["are looked", "are asked", "are waited", "are told"], "use the active voice"),
    (&["deal", "deals", "dealt", "dealing"], "write dispatch"),
    (&["mend", "mends", "mended", "mending"], "write repair or fix"),
    (&["patience"], "write timeout"),
    (&["beside"], "write next to, or in addition to"),
    (&["'s matter", "deliberately not"], "write: See X for Y"),
];

/// Words that begin a clause, and so must not begin a comment.
const CLAUSES: &[&str] = &["That ", "Whether ", "How far ", "What ", "Who "];

/// Returns the paragraphs of a file's comments or text, with their first lines and without code.
fn paragraphs(file: &Source) -> Vec<(usize, String)> {
    let is_page = file.path.ends_with(".md");
    let (mut found, mut is_open, mut is_code) = (Vec::<(usize, String)>::new(), false, false);
    for (number, line) in file.text.lines().map(str::trim).enumerate() {
        let text = match line {
            _ if is_page => line,
            _ if file.is_rust() && line.starts_with("//") => line.trim_start_matches(['/', '!']),
            _ if !file.is_rust() => line.strip_prefix("# ").unwrap_or_default(),
            _ => "",
        };
        let text = text.trim();
        is_code ^= text.starts_with("```");
        let is_prose = !text.is_empty() && !is_code && !text.starts_with("```");
        match found.last_mut() {
            Some((_, last)) if is_prose && is_open => *last = format!("{last} {text}"),
            _ if is_prose => found.push((number + 1, text.to_owned())),
            _ => {}
        }
        is_open = is_prose && !text.starts_with('|');
    }
    let without_code = |text: &str| text.split('`').step_by(2).collect::<Vec<_>>().join("X");
    found.into_iter().map(|(line, text)| (line, without_code(&text))).collect()
}

fn breaches(file: &Source) -> Vec<String> {
    let mut found = Vec::new();
    for (line, text) in paragraphs(file) {
        let mut report = |words: &str, remedy| {
            found.push(format!("{}:{line}: \"{}\": {remedy}", file.path, words.trim()));
        };
        let lower = text.to_lowercase();
        for (phrases, remedy) in AVOIDED {
            phrases.iter().filter(|it| has_word(&lower, it)).for_each(|it| report(it, *remedy));
        }
        let begins_sentence = |word: &str| word.starts_with("Wh") && word != "Whether ";
        for clause in CLAUSES {
            let is_inside = begins_sentence(clause) && text.contains(&format!(". {clause}"));
            if is_inside || (file.is_rust() && text.starts_with(clause)) {
                report(clause, "begin with a noun or a verb");
            }
        }
        for words in lower.split(' ').collect::<Vec<_>>().windows(4) {
            if let [before, "is" | "are", "no", after] = words
                && !before.ends_with("there")
                && !["longer", "more"].contains(after)
            {
                report("is no", "write: is not a");
            }
        }
    }
    found
}

#[test]
fn comments_and_pages_are_in_plain_english() {
    let is_ours = |file: &&Source| file.path != "LICENSE" && !file.path.ends_with(".txt");
    none("a breach of docs/style.md", tree().iter().filter(is_ours).flat_map(breaches).collect());
}

#[test]
fn breaches_are_found_across_lines_and_not_in_code() {
    let count = |text| breaches(&Source::planted("a/src/a.rs", text)).len();
    assert_eq!(count("/// The leader is\n/// told.\n"), 1);
    assert_eq!(count("// What it holds is no file.\n"), 2);
    assert_eq!(count("/// There is no `deal` in it.\nfn deal() {}\n"), 0);
}

#[test]
fn cited_invariants_exist() {
    let files = tree();
    let page = files.iter().find(|file| file.path == "docs/invariants.md").expect("the page");
    let mut found = Vec::new();
    for file in &files {
        for cited in file.text.split("nvariant ").skip(1) {
            let number = cited.split(|it: char| !it.is_ascii_digit()).next().unwrap_or_default();
            if !number.is_empty() && !page.text.contains(&format!("\n| {number} | ")) {
                found.push(format!("{}: {number}", file.path));
            }
        }
    }
    none("an invariant that docs/invariants.md does not have", found);
}

#[test]
fn files_that_comments_and_pages_name_exist() {
    let files = tree();
    let exists = |name: &str| {
        files.iter().any(|file| file.path == name || file.path.ends_with(&format!("/{name}")))
    };
    let is_path = |name: &&str| {
        let is_plain = name.chars().all(|it| it.is_ascii_lowercase() || "_-/.".contains(it));
        let is_source = name.ends_with(".rs") && !name.starts_with('.');
        is_plain && (is_source || (name.starts_with("docs/") && name.ends_with(".md")))
    };
    let mut found = Vec::new();
    for file in &files {
        let spans = file.text.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
        let missing = spans.filter(is_path).filter(|name| !exists(name));
        found.extend(missing.map(|name| format!("{}: {name}", file.path)));
    }
    none("a file that does not exist", found);
}

#[test]
fn decisions_are_short_and_have_three_sections() {
    let mut found = Vec::new();
    for page in tree().iter().filter(|file| file.path.starts_with("docs/decisions/")) {
        let sections: Vec<&str> = page.text.lines().filter(|it| it.starts_with("## ")).collect();
        let is_short = page.text.split_whitespace().count() <= 750;
        let has_form = is_short && sections == ["## Problem", "## Choice", "## Price"];
        found.extend((!has_form && !page.path.ends_with("README.md")).then(|| page.path.clone()));
    }
    none("a decision above 750 words, or without Problem, Choice and Price", found);
}

#[test]
fn every_block_of_commands_names_its_test_or_says_why_it_has_none() {
    let files = tree();
    let is_test = |name: &str| {
        let heads = [format!("fn {name}("), format!("def {name}(")];
        files.iter().any(|file| heads.iter().any(|head| file.text.contains(head)))
    };
    let mut found = Vec::new();
    // `python/tests/test_package.py` runs every block of the Python manual.
    let is_page = |file: &&Source| file.path.ends_with(".md") && !file.path.contains("python/");
    for page in files.iter().filter(is_page) {
        let lines: Vec<&str> = page.text.lines().collect();
        let fences = (0..lines.len()).filter(|&at| lines[at].starts_with("```"));
        for at in fences.step_by(2).filter(|&at| ["```", "```sh"].contains(&lines[at])) {
            let label = lines[at - 1];
            let test = label.strip_prefix("<!-- Run by ").and_then(|it| it.split('.').next());
            if !test.is_some_and(is_test) && !label.starts_with("<!-- Not run: ") {
                found.push(format!("{}:{}", page.path, at + 1));
            }
        }
    }
    none("a block without `<!-- Run by TEST. -->` or `<!-- Not run: REASON -->` above it", found);
}
