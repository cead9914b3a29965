//! The table of all routes.

mod cluster;
mod events;
mod files;
mod inputs;
mod jobs;
mod logins;
mod running;
mod submissions;
mod transfers;
mod values;

use crate::route::Route;

pub(crate) fn table() -> Vec<Route> {
    [
        logins::routes(),
        cluster::routes(),
        events::routes(),
        jobs::routes(),
        submissions::routes(),
        files::routes(),
        running::routes(),
        transfers::routes(),
        values::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}
