//! Tells whether Python's own listing of a script's folder may pass.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::mirror::scripts;
use crate::mirror::selection::Selection;

/// Python finds these modules without a look at any folder.
const BUILT_IN: [&str; 8] = ["abc", "codecs", "errno", "io", "os", "stat", "sys", "time"];

/// Returns true for a script whose imports list its folder, and miss no module there. A script may well
/// go on without one.
pub(crate) fn explains_listing(path: &Path, selection: &Selection) -> bool {
    let Some(text) = is_script(path).then(|| scripts::text_of(path)).flatten() else {
        return false;
    };
    let modules = imported_by(&text);
    let mut names = modules.iter().flat_map(|module| [module.to_string(), format!("{module}.py")]);
    modules.iter().any(|module| !BUILT_IN.contains(module))
        && !names.any(|name| selection.would_add(&path.with_file_name(name)))
}

fn is_script(path: &Path) -> bool {
    let has_python_line = || {
        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(80).read_to_end(&mut start));
        read.is_ok() && start.starts_with(b"#!") && start.windows(6).any(|word| word == b"python")
    };
    path.extension().map_or_else(|| path.is_file() && has_python_line(), |it| it == "py")
}

/// Returns the first parts of the imported names.
fn imported_by(text: &str) -> Vec<&str> {
    let mut modules = Vec::new();
    for statement in text.split(['\n', ';', ':']).map(str::trim) {
        let names = match statement.split_once(' ') {
            Some(("from", rest)) if rest.contains(" import") => vec![rest],
            Some(("import", rest)) => rest.split(',').collect(),
            _ => Vec::new(),
        };
        let first_parts = names.into_iter().filter_map(|name| name.trim().split([' ', '.']).next());
        modules.extend(first_parts.filter(|module| !module.is_empty()));
    }
    modules
}

#[test]
fn each_form_of_import_gives_its_modules() {
    let text =
        "import a, b.c as d; from e.f import g, h\r\ntry: import i\n  from . import j\n# import k";
    assert_eq!(imported_by(text), ["a", "b", "e", "i"]);
}
