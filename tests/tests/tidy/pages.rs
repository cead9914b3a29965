//! Checks that pages and comments refer to things that exist, and that pages have their form.

use crate::none;
use crate::source::{Source, tree};

#[test]
fn cited_invariants_exist() {
    let files = tree();
    let page =
        files.iter().find(|file| file.path == "docs/internals/invariants.md").expect("the page");
    let mut found = Vec::new();
    for file in &files {
        for cited in file.text.split("nvariant ").skip(1) {
            let number = cited.split(|it: char| !it.is_ascii_digit()).next().unwrap_or_default();
            if !number.is_empty() && !page.text.contains(&format!("\n| {number} | ")) {
                found.push(format!("{}: {number}", file.path));
            }
        }
    }
    none("an invariant that docs/internals/invariants.md does not have", found);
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
    for page in tree().iter().filter(|file| file.path.starts_with("docs/internals/decisions/")) {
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
    let is_page = |file: &&Source| file.path.ends_with(".md") && !file.path.contains("python");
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
