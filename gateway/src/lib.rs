//! The HTTP interface, the metrics and the dashboard. It is a client of the cluster, and stores nothing.
//!
//! `server.rs` accepts connections, and `requests.rs` takes each request past the checks of `guard.rs`
//! to its entry in the table of `routes.rs`. The entries call the views of the crate `remuda` on
//! blocking threads, and make changes with the keys of `tokens.rs`. `pages.rs` serves the browser code in `web/`.

mod cache;
mod call;
pub mod config;
mod guard;
mod metrics;
mod openapi;
mod pages;
mod pipe;
mod problem;
mod requests;
mod route;
mod routes;
mod scans;
mod secrets;
mod server;
mod threads;
mod tls;
mod tokens;
#[cfg(test)]
mod typescript;

pub use crate::guard::PublicUrl;
pub use crate::pages::report_page;
pub use crate::server::{Dashboard, Gateway, Links};
