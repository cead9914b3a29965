//! Generates the keywords of the Python package. `UPDATE_EXPECT=1` rewrites their file.

use super::declarations::{DECLARATIONS, Scope};
use super::kind::Kind;

const HEAD: &str = r#""""The keywords of the plain options.

Generated from `api/src/options/declarations.rs`, by `UPDATE_EXPECT=1 make test-rust TESTS=keywords`.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Mapping
from typing import TypedDict
"#;

/// Returns the type of a keyword, and the way in which `_options.py` turns its value into JSON.
fn python(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Switch => ("bool", "switch"),
        Kind::Whole { .. } => ("int | None", "whole"),
        Kind::Cpus => ("float | str | None", "number"),
        Kind::Sizes => ("int | str | tuple[int | str, int | str] | None", "size"),
        Kind::Time | Kind::TimeOrZero => ("float | str | datetime.timedelta | None", "number"),
        Kind::Texts(_) => ("Iterable[str]", "texts"),
        Kind::Registers => ("Iterable[int]", "wholes"),
        Kind::Amounts => ("Mapping[str, int]", "amounts"),
        Kind::Caps => ("int | Mapping[str, int] | None", "amounts"),
    }
}

fn module() -> String {
    let mut text = HEAD.to_owned();
    for (scope, class, comment) in [
        (Scope::Limit, "LimitArguments(TypedDict", "The options that a retry may change"),
        (Scope::Job, "JobArguments(LimitArguments", "The options of every job"),
        (Scope::Command, "ProgramArguments(TypedDict", "The options that only programs have"),
    ] {
        text += &format!("\n\nclass {class}, total=False):\n    \"\"\"{comment}.\"\"\"\n\n");
        // `submit_command` has had a parameter `outputs` since its release.
        for it in DECLARATIONS.iter().filter(|it| it.scope == scope && it.key != "outputs") {
            text.extend(it.help().split("; ").map(|part| format!("    # {part}\n")));
            text += &format!("    {}: {}\n", it.key, python(it.kind).0);
        }
    }
    let forms =
        DECLARATIONS.iter().map(|it| format!("    {:?}: {:?},\n", it.key, python(it.kind).1));
    format!("{text}\n\nFORMS = {{\n{}}}\n", forms.collect::<String>())
}

#[test]
fn the_keywords_are_up_to_date() {
    expect_test::expect_file!["../../../python/remuda/_declared.py"].assert_eq(&module());
}
