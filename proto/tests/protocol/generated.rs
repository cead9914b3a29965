//! Checks that the files generated from the catalogue are up to date.

use std::path::{Path, PathBuf};

use crate::{c_header, markdown};

/// Resolves a path relative to the root of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("the package is in the repository").join(path)
}

/// Asserts that a file in the repository holds `content`. With `UPDATE_EXPECT=1`, writes the file instead.
pub(crate) fn check(path: &str, content: &str) {
    expect_test::expect_file![repository(path)].assert_eq(content);
}

#[test]
fn the_c_header_is_up_to_date() {
    check("proto/include/remuda.h", &c_header::c_header());
}

#[test]
fn the_protocol_description_is_up_to_date() {
    check("docs/reference/protocol.md", &markdown::protocol());
}
