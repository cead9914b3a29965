//! Checks the architecture and style rules that can be automated, with one test per rule.
//!
//! The tests read the manifests and every file that git does not ignore, and report each violation
//! with file and line. Length budgets for files and functions are printed but not enforced. Checks
//! that the compiler or clippy does are not repeated.

mod modules;
mod notes;
mod pages;
mod source;

use std::collections::{BTreeMap, BTreeSet};

use source::{Source, functions, has_word, imports, public_items, root, tree};

/// The workspace crates that each crate may depend on.
const EDGES: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("template", &["proto"]),
    ("node", &["proto"]),
    ("fake-disk", &["node"]),
    ("consensus", &["proto", "node", "fake-disk"]),
    ("master", &["proto", "node", "consensus"]),
    ("balancer", &["proto", "node"]),
    ("storage", &["proto", "node", "fake-disk"]),
    ("client", &["proto", "node", "template"]),
    ("remuda", &["proto", "node", "template", "client"]),
    ("gateway", &["node", "remuda"]),
    ("transfer", &["proto", "node", "master", "client", "remuda"]),
    ("mount", &["proto", "node", "client"]),
    ("worker", &["proto", "node", "template", "client", "mount"]),
    ("python", &["proto", "node", "client", "remuda"]),
    ("terminal", &["proto", "node", "client", "remuda"]),
    (
        "launch",
        &[
            "proto",
            "node",
            "consensus",
            "master",
            "balancer",
            "storage",
            "client",
            "remuda",
            "gateway",
            "worker",
            "terminal",
        ],
    ),
    ("bench", &["proto", "node", "client", "remuda", "worker", "terminal", "launch"]),
    ("runner", &["proto", "node", "template", "client", "remuda", "terminal", "launch"]),
    ("cli", EVERY_CRATE),
    ("cluster-tests", EVERY_CRATE),
];

const EVERY_CRATE: &[&str] = &[
    "proto",
    "node",
    "template",
    "fake-disk",
    "consensus",
    "master",
    "balancer",
    "storage",
    "client",
    "remuda",
    "gateway",
    "transfer",
    "mount",
    "worker",
    "terminal",
    "launch",
    "runner",
    "bench",
];

/// Third-party crates, and the only workspace crates that may use them.
const CONFINED: &[(&str, &[&str])] = &[
    ("raft", &["consensus"]),
    ("raft-proto", &["consensus"]),
    ("zmq", &["node", "cluster-tests"]),
    ("zmq-sys", &["node"]),
    ("fuser", &["mount"]),
    ("clap", &["remuda", "terminal", "launch", "runner", "bench", "cli", "cluster-tests"]),
    ("pyo3", &["python"]),
    ("tokio", &["remuda", "gateway", "transfer", "cluster-tests"]),
    ("object_store", &["transfer"]),
    ("reqwest", &["transfer"]),
    ("axum", &["gateway"]),
    ("hyper", &["gateway", "transfer"]),
    ("tokio-rustls", &["gateway"]),
    ("prometheus-client", &["gateway"]),
];

/// The only dependencies that `proto` may have outside its tests, so that it stays cheap to use.
const PROTO_USES: &[&str] = &["blake3", "bytemuck", "bytes", "postcard", "serde", "uuid"];

/// Names that logic modules must not use, because they do I/O or are nondeterministic.
const IMPURE: &[&str] = &[
    "std::fs",
    "std::net",
    "std::thread",
    "std::process",
    "tokio",
    "zmq",
    "Instant::now",
    "SystemTime",
    "thread_rng",
    "HashMap",
    "HashSet",
    "unsafe",
    "println!",
    "eprintln!",
];

/// A workspace crate, as its manifest describes it.
struct Package {
    name: String,
    dir: String,
    manifest: toml::Table,
    /// The real name of each dependency, and whether only tests use it.
    uses: BTreeMap<String, bool>,
}

fn manifest(path: &str) -> toml::Table {
    let text = std::fs::read_to_string(root().join(path)).expect("the manifest is readable");
    text.parse().unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn packages() -> Vec<Package> {
    let workspace = manifest("Cargo.toml");
    let shared = workspace["workspace"]["dependencies"].as_table().expect("a table");
    let members = workspace["workspace"]["members"].as_array().expect("a list").iter();
    members
        .map(|member| {
            let dir = member.as_str().expect("members are strings").to_owned();
            let manifest = manifest(&format!("{dir}/Cargo.toml"));
            let name = manifest["package"]["name"].as_str().expect("a name").to_owned();
            let mut uses = BTreeMap::new();
            read_uses(&manifest, shared, &mut uses);
            for target in manifest.get("target").and_then(toml::Value::as_table).into_iter() {
                for table in target.values().filter_map(toml::Value::as_table) {
                    read_uses(table, shared, &mut uses);
                }
            }
            Package { name, dir, manifest, uses }
        })
        .collect()
}

fn read_uses(table: &toml::Table, shared: &toml::Table, uses: &mut BTreeMap<String, bool>) {
    let sections =
        [("dependencies", false), ("build-dependencies", false), ("dev-dependencies", true)];
    for (section, only_tests) in sections {
        let Some(entries) = table.get(section).and_then(toml::Value::as_table) else {
            continue;
        };
        for (key, entry) in entries {
            let renamed = |entry: &toml::Value| Some(entry.get("package")?.as_str()?.to_owned());
            let name = renamed(entry).or_else(|| shared.get(key).and_then(renamed));
            let only = uses.entry(name.unwrap_or_else(|| key.clone())).or_insert(only_tests);
            *only &= only_tests;
        }
    }
}

/// Fails with a list of all violations, if there are any.
#[track_caller]
fn none(rule: &str, found: Vec<String>) {
    let list: String = found.into_iter().map(|breach| format!("\n  {breach}")).collect();
    assert!(list.is_empty(), "{rule}:{list}\n");
}

fn rust_files() -> Vec<Source> {
    tree().into_iter().filter(Source::is_rust).collect()
}

#[test]
fn dependencies_point_one_way() {
    let allowed: BTreeMap<&str, &[&str]> = EDGES.iter().copied().collect();
    let mut found = Vec::new();
    for package in packages() {
        let Some(allowed_here) = allowed.get(package.name.as_str()) else {
            found.push(format!("{} has no place in EDGES", package.name));
            continue;
        };
        for used in package.uses.keys().filter(|used| allowed.contains_key(used.as_str())) {
            if !allowed_here.contains(&used.as_str()) {
                found.push(format!("{} uses {used}", package.name));
            }
        }
    }
    none("an edge between crates that EDGES does not allow", found);
}

#[test]
fn the_allowed_dependencies_have_no_cycle() {
    let mut known = BTreeSet::new();
    for (name, uses) in EDGES {
        let early: Vec<&&str> = uses.iter().filter(|used| !known.contains(*used)).collect();
        assert!(early.is_empty(), "{name} may use {early:?}, which stand after it");
        known.insert(name);
    }
}

#[test]
fn confined_third_party_crates_are_used_only_where_allowed() {
    let mut found = Vec::new();
    for package in packages() {
        for (foreign, homes) in CONFINED {
            if package.uses.contains_key(*foreign) && !homes.contains(&package.name.as_str()) {
                found.push(format!("{} uses {foreign}, which belongs to {homes:?}", package.name));
            }
        }
        let foreign = package.uses.iter().filter(|(_, only_tests)| !**only_tests);
        if package.name == "proto" {
            for (used, _) in foreign {
                if !PROTO_USES.contains(&used.as_str()) {
                    found.push(format!("proto uses {used}"));
                }
            }
        }
    }
    none("a crate of others outside its home", found);
}

#[test]
fn every_crate_inherits_what_the_workspace_sets() {
    let mut found = Vec::new();
    for package in packages() {
        let lints = package.manifest.get("lints").and_then(|lints| lints.get("workspace"));
        if lints != Some(&toml::Value::Boolean(true)) {
            found.push(format!("{}/Cargo.toml: lints", package.dir));
        }
        for key in ["version", "edition", "rust-version", "license"] {
            let own = package.manifest["package"].get(key);
            if own.and_then(|own| own.get("workspace")).is_none() {
                found.push(format!("{}/Cargo.toml: {key}", package.dir));
            }
        }
    }
    none("a crate that does not inherit from the workspace", found);
}

#[test]
fn tiers_speak_zeromq_and_nothing_else() {
    let found = rust_files()
        .iter()
        .filter(|file| !file.path.starts_with("tests/"))
        // It resolves host names, and tries ports for `remuda doctor`.
        .filter(|file| file.path != "node/src/network/resolver.rs")
        // Plain TCP is its baseline.
        .filter(|file| file.path != "bench/src/bytes.rs")
        .filter(|file| !["gateway/src/server.rs", "bench/src/gateway.rs"].contains(&&*file.path))
        .flat_map(|file| file.uses_of(&["std::net", "tokio::net"]))
        .collect();
    none("a socket of its own", found);
}

#[test]
fn logic_is_pure() {
    let found = rust_files()
        .iter()
        .filter(|file| file.is_logic())
        .flat_map(|file| file.uses_of(IMPURE))
        .collect();
    none("logic that touches the world or depends on hash order", found);
}

/// Returns the public items in a file of `consensus` that mention a name from `raft`.
fn raft_in_public(file: &Source) -> Vec<String> {
    let imported = imports(&file.code);
    let of_raft = |path: &str| path == "raft" || path.starts_with("raft::");
    let mut names = vec!["raft::", "raft_proto::", "eraftpb"];
    names.extend(imported.iter().filter(|i| of_raft(&i.path)).map(|i| i.name.as_str()));
    let mut found = Vec::new();
    for (line, item) in public_items(&file.code) {
        if let Some(name) = names.iter().find(|name| has_word(item, name)) {
            found.push(format!("{}:{line}: {name}", file.path));
        }
    }
    // A glob import hides which names it brings in.
    for import in imported.iter().filter(|i| of_raft(&i.path) && i.name == "*") {
        found.push(format!("{}:{}: {}", file.path, import.line, import.path));
    }
    found
}

#[test]
fn consensus_exposes_no_raft_types() {
    let files = rust_files();
    let is_root = |file: &&Source| file.path == "consensus/src/lib.rs";
    let crate_root = files.iter().find(is_root).expect("consensus has a root");
    let logic_is_shown = has_word(&crate_root.code, "pub mod logic");
    let found = files
        .iter()
        .filter(|file| file.path.starts_with("consensus/src/"))
        .filter(|file| logic_is_shown || !file.is_logic())
        .flat_map(raft_in_public)
        .collect();
    none("a type of raft in the public interface of consensus", found);
}

#[test]
fn every_rust_file_begins_with_its_purpose() {
    let found = rust_files()
        .into_iter()
        .filter(|file| !file.text.starts_with("//! "))
        .map(|file| file.path)
        .collect();
    none("a file without a head that says what it is responsible for", found);
}

/// Returns each occurrence of `words` in a file, as `path:line: word`.
fn mentions(file: &Source, words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for (line, text) in file.text.lines().enumerate() {
        for word in words.iter().filter(|word| has_word(text, word)) {
            found.push(format!("{}:{}: {word}", file.path, line + 1));
        }
    }
    found
}

/// Markers of unfinished work. Each is split in two, so that this file passes its own check.
const LEFT_OPEN: &[&str] = &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X")];

#[test]
fn no_markers_of_unfinished_work_remain() {
    let files = tree();
    let found = files.iter().flat_map(|file| mentions(file, LEFT_OPEN)).collect();
    none("a mark of something unfinished", found);
}

#[test]
fn conditions_are_written_with_if() {
    let hides_one = |file: &Source| file.code.contains(concat!(".filter(", "|_|"));
    let found = rust_files().into_iter().filter(hides_one).map(|file| file.path).collect();
    none("a filter that ignores its value; write `if`", found);
}

#[test]
fn white_space_is_plain() {
    let mut found = Vec::new();
    for file in tree() {
        for (line, text) in file.text.split('\n').enumerate() {
            // A Makefile requires tabs.
            let tab = text.contains('\t') && file.path != "Makefile";
            if tab || text.ends_with([' ', '\t', '\r']) {
                found.push(format!("{}:{}", file.path, line + 1));
            }
        }
        if !file.text.is_empty() && !file.text.ends_with('\n') {
            found.push(format!("{}: no line break at the end", file.path));
        }
    }
    none("a tab, or a blank or carriage return at the end of a line", found);
}

#[test]
fn all_packages_come_from_the_registry() {
    let lock = manifest("Cargo.lock");
    let locked = lock["package"].as_array().expect("a list");
    let registry = "registry+https://github.com/rust-lang/crates.io-index";
    let found = locked
        .iter()
        .filter(|package| package.get("source").is_some_and(|s| s.as_str() != Some(registry)))
        .map(|package| format!("{} from {}", package["name"], package["source"]))
        .collect();
    none("a package from elsewhere", found);
}

#[test]
fn every_decision_is_linked() {
    let files = tree();
    let indexes: String = files
        .iter()
        .filter(|f| {
            ["docs/internals/architecture.md", "docs/internals/decisions/README.md"]
                .contains(&f.path.as_str())
        })
        .map(|file| file.text.as_str())
        .collect();
    let found = files
        .iter()
        .filter_map(|file| file.path.strip_prefix("docs/internals/decisions/"))
        .filter(|name| *name != "README.md" && !indexes.contains(&format!("{name})")))
        .map(str::to_owned)
        .collect();
    none("a decision that no page links", found);
}

#[test]
fn links_between_pages_have_targets() {
    let mut found = Vec::new();
    for page in tree().into_iter().filter(|file| file.path.ends_with(".md")) {
        let path = root().join(&page.path);
        let folder = path.parent().expect("a page is in a folder");
        for link in page.text.split("](").skip(1) {
            let target = link.split([')', '#']).next().unwrap_or_default();
            if !target.is_empty() && !target.contains(':') && !folder.join(target).exists() {
                found.push(format!("{}: {target}", page.path));
            }
        }
    }
    none("a link to nothing", found);
}

/// Returns the `make` targets that a page mentions in code spans and code blocks.
fn named_targets(page: &str) -> Vec<String> {
    let spans = page.split('`').filter_map(|span| span.strip_prefix("make "));
    let lines = page.lines().map(|line| line.trim_start().trim_start_matches("$ "));
    let lines = lines.filter_map(|line| line.strip_prefix("make "));
    spans
        .chain(lines)
        .flat_map(|words| words.split_whitespace().take_while(|word| !word.starts_with('#')))
        .filter(|word| word.chars().all(|letter| letter.is_ascii_lowercase()))
        .map(str::to_owned)
        .collect()
}

#[test]
fn make_targets_that_pages_name_exist() {
    let files = tree();
    let makefile = files.iter().find(|file| file.path == "Makefile").expect("there is a Makefile");
    let targets: BTreeSet<&str> =
        makefile.text.lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let mut found = Vec::new();
    for page in files.iter().filter(|file| ["README.md", "CONTRIBUTING.md"].contains(&&*file.path))
    {
        for target in named_targets(&page.text) {
            if !targets.contains(target.as_str()) {
                found.push(format!("{}: make {target}", page.path));
            }
        }
    }
    none("a target that the Makefile does not have", found);
}

/// Returns the number of lines that count towards a file's budget: those before its tests.
fn own_lines(file: &Source) -> usize {
    file.code.lines().take_while(|line| line.trim() != "#[cfg(test)]").count()
}

#[test]
fn budgets_are_printed() {
    let mut functions_seen = 0;
    let is_test = |path: &str| path.contains("tests/") || path.ends_with("/tests.rs");
    for file in rust_files().into_iter().filter(|file| !is_test(&file.path)) {
        let lines = own_lines(&file);
        let budget = match file.path.rsplit('/').next() {
            Some("lib.rs" | "mod.rs") => 150,
            Some("main.rs") => 60,
            _ => 800,
        };
        if lines > budget {
            println!("budget: {} has {lines} lines, {budget} are planned", file.path);
        }
        for (line, name, length) in functions(&file.code) {
            functions_seen += 1;
            if length > 70 && line < lines {
                println!("budget: {}:{line}: {name} has {length} lines, 70 planned", file.path);
            }
        }
        for (line, text) in file.text.lines().enumerate() {
            if text.chars().count() > 100 {
                println!("budget: {}:{} is wider than 100", file.path, line + 1);
            }
        }
    }
    assert!(functions_seen > 0, "the scanner finds no function in the whole tree");
}

#[test]
fn the_rules_find_what_they_forbid() {
    let impure = "//! Pure.\nuse std::{collections::BTreeMap, fs};\nfn f() { HashMap::new() }\n";
    let logic = Source::planted("worker/src/logic/tasks.rs", impure);
    assert!(logic.is_logic());
    let file = "worker/src/logic/tasks.rs";
    assert_eq!(logic.uses_of(IMPURE), [format!("{file}:2: std::fs"), format!("{file}:3: HashMap")]);

    let shown = "use raft::{RawNode, eraftpb::Entry as E};\npub struct A { node: RawNode }\n\
                 pub fn f(entry: &E) {}\npub struct B(pub raft::Config);\npub use raft::Ready;\n";
    let lines: Vec<String> = raft_in_public(&Source::planted("consensus/src/a.rs", shown))
        .iter()
        .map(|found| found.replace("consensus/src/a.rs:", ""))
        .collect();
    assert_eq!(lines, ["3: E", "4: raft::", "5: raft::"]);
    let glob = Source::planted("consensus/src/a.rs", "use raft::prelude::*;\n");
    assert_eq!(raft_in_public(&glob).len(), 1);

    let page = Source::planted("docs/a.md", concat!("TO", "DO: more\n", "MASTO", "DON\n"));
    assert_eq!(mentions(&page, LEFT_OPEN).len(), 1);
    assert_eq!(named_targets("`make sim SEED=1`\n```\nmake test # all\n```\n"), ["sim", "test"]);
}

/// Returns the public methods that files add to a type, without the hidden ones.
fn methods_of<'a>(owner: &str, files: impl Iterator<Item = &'a Source>) -> BTreeSet<String> {
    let head = format!("\nimpl {owner} {{\n");
    let bodies =
        files.flat_map(|it| it.text.split(&head).skip(1)).filter_map(|it| it.split("\n}\n").next());
    let items = bodies.flat_map(|it| it.split("\n\n")).filter(|it| !it.contains("#[doc(hidden)]"));
    let heads = items.filter_map(|it| it.split_once("pub fn ").or(it.split_once("pub async fn ")));
    heads.filter_map(|it| Some(format!("{owner}::{}", it.1.split(['(', '<']).next()?))).collect()
}

#[test]
fn each_blocking_method_has_an_async_twin() {
    // The first is for admins. A scan is the state behind a report that is read in steps.
    let exceptions = ["Cluster::trust_workers", "Job::scan"];
    let files = rust_files();
    let mut found = Vec::new();
    for (owner, twin) in
        [("Cluster", "api/src/asynchronous/cluster.rs"), ("Job", "api/src/asynchronous/job.rs")]
    {
        let is_blocking = |it: &&Source| it.path.starts_with("api/src/") && it.path != twin;
        let (blocking, twins) = (
            methods_of(owner, files.iter().filter(is_blocking)),
            methods_of(owner, files.iter().filter(|it| it.path == twin)),
        );
        assert!(twins.len() > 20, "{twins:?}");
        found.extend(
            blocking.difference(&twins).filter(|it| !exceptions.contains(&it.as_str())).cloned(),
        );
    }
    none("a blocking method without a twin", found);
}
