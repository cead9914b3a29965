//! The balancer, which dispatches granted tasks to workers.
//!
//! A balancer keeps only soft state; the masters hold the authoritative state.
//!
//! - [`logic`] decides, without I/O, which worker gets which tasks and what to ask the masters.
//! - `service.rs` drives that logic from one event loop, which [`run`] starts.
//! - [`config`] holds the settings.

pub mod config;
#[cfg(test)]
mod figures;
pub mod logic;
mod service;

pub use service::run;
