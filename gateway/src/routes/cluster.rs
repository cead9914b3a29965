//! The routes that describe the cluster.

use axum::http::header;
use axum::response::IntoResponse;
use remuda::view::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::{Nothing, page_size};
use crate::call::Call;
use crate::metrics;
use crate::problem::Result;
use crate::route::{Output, Pace, Route};

#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NameQuery {
    /// Only the names that begin with this text.
    prefix: Option<String>,
    /// Only the names that sort after this one.
    after: Option<String>,
    /// The default is 100.
    #[schemars(range(min = 1, max = 1_000))]
    limit: Option<u32>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /api/v1/health", "Rate each tier", |call, Nothing {}| {
            Ok(call.cluster().health()?)
        }),
        Route::new("GET /api/v1/nodes", "List the nodes", |call, Nothing {}| {
            Ok(call.cluster().nodes()?)
        }),
        Route::new("GET /api/v1/flows", "List the last run of each flow", |call, Nothing {}| {
            Ok(call.cluster().flows()?)
        }),
        Route::new(
            "GET /api/v1/flows/{flow}",
            "Show the last run of the flow with this id",
            |call, Nothing {}| Ok(call.cluster().flow_status(&call.part::<String>("flow")?)?),
        ),
        Route::new("GET /api/v1/pools", "List the pools of workers", |call, Nothing {}| {
            Ok(call.cluster().pools()?)
        }),
        Route::new(
            "GET /api/v1/nodes/{node}/log",
            "Show the last 200 lines of a node's log",
            |call, Nothing {}| Ok(call.cluster().node_log(call.part("node")?)?),
        ),
        Route::new(
            "GET /api/v1/totals",
            "Count the jobs and tasks of all users",
            |call, Nothing {}| Ok(call.cluster().totals()?),
        ),
        Route::stream(
            "GET /metrics",
            "Measure all tiers for Prometheus",
            Output::Other(&[metrics::MEDIA_TYPE]),
            |call, Nothing {}, _| async move {
                let text = call.shared.metrics.text(&call.shared.cluster).await?;
                Ok(([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text).into_response())
            },
        ),
        Route::new("GET /api/v1/ring", "Describe the ring of storage nodes", |call, Nothing {}| {
            Ok(call.cluster().ring()?)
        }),
        Route::new(
            "GET /api/v1/df",
            "Show the space, and the use of each owner",
            |call, Nothing {}| Ok(call.cluster().storage()?),
        ),
        Route::new(
            "GET /api/v1/df/usage",
            "Measure the space of each owner, and of the 100 largest names and jobs",
            |call, Nothing {}| {
                let mut usage = call.cluster().space_use()?;
                usage.items.truncate(100);
                Ok(usage)
            },
        )
        .paced(Pace::Scan),
        Route::new(
            "GET /api/v1/access",
            "List the keys of a closed cluster",
            |call, Nothing {}| Ok(call.cluster().access_keys()?),
        ),
        Route::new("GET /api/v1/names", "List the names of stored files and folders", names),
    ]
}

fn names(call: &Call, query: NameQuery) -> Result<Vec<Name>> {
    let prefix = query.prefix.as_deref().unwrap_or("");
    let after = query.after.as_deref().unwrap_or("");
    let (names, next) = call.cluster().names_after(prefix, after, page_size(query.limit)?)?;
    call.continue_with(next.map(move |it| NameQuery { after: Some(it), ..query }));
    Ok(names)
}
