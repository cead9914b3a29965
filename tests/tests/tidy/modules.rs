//! Checks how the files of a crate depend on each other. Tests and re-exports do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use crate::source::{Import, Source, functions, has_word, imports};
use crate::{none, rust_files};

/// The path of a module, beginning with its crate's folder.
type Module = Vec<String>;

/// The files that each file uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

static GRAPH: LazyLock<Graph> = LazyLock::new(|| graph(&rust_files()));

/// A file's code without its inline tests.
struct File<'a> {
    path: &'a str,
    code: &'a str,
    imports: Vec<Import>,
}

fn module_of(path: &str) -> Option<Module> {
    let (package, inner) = path.strip_suffix(".rs")?.split_once("/src/")?;
    let is_test = inner.split('/').any(|part| part.ends_with("tests") || part == "bin");
    let parts = inner.split('/').filter(|part| !["mod", "lib", "main"].contains(part));
    (!is_test).then(|| std::iter::once(package).chain(parts).map(str::to_owned).collect())
}

/// Returns the module that defines the item at `path`, following re-exports.
fn resolve(files: &BTreeMap<Module, File<'_>>, from: &Module, path: &str) -> Option<Module> {
    let mut module = from.clone();
    for (position, part) in path.split("::").enumerate() {
        match part {
            "crate" => module.truncate(1),
            "super" => drop(module.pop()),
            "self" => {}
            _ if files.contains_key(&[&module[..], &[part.to_owned()]].concat()) => {
                module.push(part.to_owned());
            }
            _ if position == 0 => return None,
            _ => {
                let mut imported = files.get(&module)?.imports.iter();
                return match imported.find(|it| it.name == part && it.path != part) {
                    Some(import) => resolve(files, &module, &import.path),
                    None => Some(module),
                };
            }
        }
    }
    Some(module)
}

/// Returns the paths that a file imports privately or spells out in its code.
fn used_paths(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut rest = code.to_owned();
    for (at, _) in code.match_indices("use ").filter(|(at, _)| !code[..*at].ends_with(is_path)) {
        let end = at + code[at..].find(';').unwrap_or_default();
        let line_start = code[..at].rfind('\n').map_or(0, |it| it + 1);
        if code[line_start..at].trim().is_empty() {
            paths.extend(imports(&code[at..end]).into_iter().map(|import| import.path));
        }
        rest.replace_range(at..end, &" ".repeat(end - at));
    }
    let rest = rest.replace("pub(in crate", "pub(in _");
    let spelled = rest.split(|letter| !is_path(letter)).filter(|word| word.contains("::"));
    paths.extend(spelled.map(str::to_owned));
    paths
}

fn is_path(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_' || letter == ':'
}

fn graph(sources: &[Source]) -> Graph {
    let files: BTreeMap<Module, File<'_>> = sources
        .iter()
        .filter_map(|source| {
            let code = source.code.split("mod tests {").next()?;
            Some((
                module_of(&source.path)?,
                File { path: &source.path, code, imports: imports(code) },
            ))
        })
        .collect();
    let used_by = |module: &Module, file: &File<'_>| {
        let used = used_paths(file.code).into_iter();
        let used = used.filter_map(|path| files.get(&resolve(&files, module, &path)?));
        used.filter(|it| it.path != file.path).map(|it| it.path.to_owned()).collect()
    };
    files.iter().map(|(module, file)| (file.path.to_owned(), used_by(module, file))).collect()
}

/// Returns the shortest circle through each file that is part of one.
fn circles(graph: &Graph) -> Vec<String> {
    let through = |start: &String| {
        let (mut seen, mut ways) = (BTreeSet::new(), vec![(start, start.clone())]);
        while !ways.is_empty() {
            for (last, way) in std::mem::take(&mut ways) {
                for next in &graph[last] {
                    if next == start {
                        return Some(format!("{way} -> {start}"));
                    }
                    ways.extend(seen.insert(next).then(|| (next, format!("{way} -> {next}"))));
                }
            }
        }
        None
    };
    graph.keys().filter_map(through).collect()
}

/// Returns the imports that lead out of the folders whose path contains `folder`.
fn imports_out_of(graph: &Graph, folder: &str) -> Vec<String> {
    let pairs = graph.iter().flat_map(|(file, used)| used.iter().map(move |it| (file, it)));
    let wrong = pairs.filter(|(file, used)| file.contains(folder) && !used.contains(folder));
    wrong.map(|(file, used)| format!("{file} uses {used}")).collect()
}

fn edges_in_logic(graph: &Graph) -> Vec<String> {
    imports_out_of(graph, "/src/logic/")
}

#[test]
fn the_replicated_state_imports_nothing_else_of_the_master() {
    let (graph, folder) = (&*GRAPH, "master/src/logic/replicated/");
    assert!(graph.keys().any(|file| file.starts_with(folder)), "the folder is not found");
    none("an import into the replicated state", imports_out_of(graph, folder));
}

#[test]
fn files_do_not_import_each_other_in_circles() {
    assert!(GRAPH.values().map(BTreeSet::len).sum::<usize>() > 1_000, "imports are not found");
    none("a circle; move the shared item to a file that both may import", circles(&GRAPH));
}

#[test]
fn logic_imports_nothing_from_the_edges() {
    none("logic that imports from outside logic/", edges_in_logic(&GRAPH));
}

#[test]
fn mod_files_only_list_modules() {
    let has_code = |file: &Source| {
        let has_type = ["struct", "enum", "trait"].iter().any(|word| has_word(&file.code, word));
        has_type || !functions(&file.code).is_empty()
    };
    let files = rust_files().into_iter().filter(|file| module_of(&file.path).is_some());
    let found = files.filter(|file| file.path.ends_with("/mod.rs") && has_code(file));
    none("code in a mod.rs; give it a file of its own", found.map(|file| file.path).collect());
}

#[test]
fn a_circle_through_a_re_export_and_an_edge_in_logic_are_found() {
    let graph = graph(&[
        Source::planted("a/src/lib.rs", "mod disk;\nmod logic;\n"),
        Source::planted("a/src/disk.rs", "use crate::logic::Plan;\n"),
        Source::planted("a/src/logic/mod.rs", "mod plan;\npub use self::plan::Plan;\n"),
        Source::planted("a/src/logic/plan.rs", "fn f() { crate::disk::read() }\n"),
    ]);
    assert_eq!(circles(&graph)[0], "a/src/disk.rs -> a/src/logic/plan.rs -> a/src/disk.rs");
    assert_eq!(edges_in_logic(&graph), ["a/src/logic/plan.rs uses a/src/disk.rs"]);
}
