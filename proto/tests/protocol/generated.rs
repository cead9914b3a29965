//! Checks that the files generated from the catalogue are up to date.

use std::path::{Path, PathBuf};

use crate::{c_header, markdown};

/// Resolves a path relative to the root of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("the package is in the repository").join(path)
}

/// Asserts that a file in the repository holds `content`. With `UPDATE=1`, writes the file instead.
pub(crate) fn check(path: &str, content: &str) {
    let file = repository(path);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("make its folder");
        std::fs::write(&file, content).unwrap_or_else(|error| panic!("write {path}: {error}"));
        return;
    }
    let found = std::fs::read_to_string(&file).unwrap_or_default();
    let different = found.lines().zip(content.lines()).position(|(a, b)| a != b);
    assert!(
        found == content,
        "{path} is stale from line {}: run `UPDATE=1 cargo test --workspace --test protocol` and review the changes",
        different.unwrap_or(found.lines().count().min(content.lines().count())) + 1
    );
}

#[test]
fn the_c_header_is_up_to_date() {
    check("proto/include/remuda.h", &c_header::c_header());
}

#[test]
fn the_protocol_description_is_up_to_date() {
    check("docs/protocol.md", &markdown::protocol());
}
