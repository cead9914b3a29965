//! `remuda pool`: starts workers in a batch system while tasks wait for them.
//!
//! `logic` decides. `service` is the loop that asks the masters for the demand and publishes the
//! pool's state. `provider` calls the script that speaks to the batch system, and `start_script`
//! writes what an allocation runs.

mod logic;
mod provider;
mod service;
mod start_script;

pub use self::service::run;
