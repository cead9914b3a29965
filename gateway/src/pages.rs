//! The browser code, which is part of the program, and the report that holds it in one file.

use std::collections::BTreeMap;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use remuda::view::{Report, TaskMap};
use serde_json::json;

macro_rules! files {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("../web/", $name)))),*] };
}

const STYLE: &str = include_str!("../web/style.css");

/// The modules that a report needs.
const REPORT_MODULES: &[(&str, &str)] =
    &files!["charts.js", "dom.js", "format.js", "parts.js", "report.js", "saved.js"];

const OTHER_MODULES: &[(&str, &str)] = &files![
    "actions.js",
    "cluster.js",
    "events.js",
    "flow.js",
    "job.js",
    "jobs.js",
    "main.js",
    "overview.js",
    "rows.js",
    "server.js",
    "steps.js",
    "storage.js",
    "task.js"
];

pub(crate) fn router() -> Router {
    let file = |kind: &'static str, text: &'static str| get(([(header::CONTENT_TYPE, kind)], text));
    let router = Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("../web/index.html")))
        .route("/style.css", file("text/css; charset=utf-8", STYLE))
        .route("/icon.svg", file("image/svg+xml", include_str!("../web/icon.svg")));
    REPORT_MODULES.iter().chain(OTHER_MODULES).fold(router, |router, (name, text)| {
        router.route(&format!("/{name}"), file("text/javascript; charset=utf-8", text))
    })
}

/// Returns a page with a report, which loads nothing and needs no server.
#[must_use]
pub fn report_page(report: &Report, map: &TaskMap) -> String {
    // A module in a data URL cannot import relative paths, so an import map names the others.
    let module = |(name, text): &(&'static str, &str)| {
        let text = text.replace("from \"./", "from \"");
        (
            *name,
            format!(
                "data:text/javascript;charset=utf-8,{}",
                utf8_percent_encode(&text, NON_ALPHANUMERIC)
            ),
        )
    };
    let imports =
        json!({ "imports": REPORT_MODULES.iter().map(module).collect::<BTreeMap<_, _>>() });
    let saved_unix_us = node::clock::time_of_day().as_micros();
    // Without `<`, no text of a user can end its element.
    let data = json!({ "report": report, "map": map, "saved_unix_us": saved_unix_us })
        .to_string()
        .replace('<', "\\u003c");
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; script-src 'unsafe-inline' data:; style-src 'unsafe-inline'">
<title>Remuda report</title>
<style>{STYLE}</style>
<script type="importmap">{imports}</script>
<script type="application/json" id="data">{data}</script>
<script type="module">import "saved.js";</script>
<main><p>This report needs JavaScript. Save it, and open it in a browser.</p></main>
</html>
"#
    )
}
