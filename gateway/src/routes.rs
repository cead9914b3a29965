//! The table of all routes with JSON answers. See `downloads.rs` for the outputs of tasks.

mod cluster;
mod inputs;
mod jobs;
mod logins;
mod values;

use crate::route::Route;

pub(crate) fn table() -> Vec<Route> {
    [logins::routes(), cluster::routes(), jobs::routes(), values::routes()]
        .into_iter()
        .flatten()
        .collect()
}
