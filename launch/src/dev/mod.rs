//! `remuda dev`: runs a whole cluster on this machine, as child processes of one supervisor.
//!
//! Each process is a real node: this binary running `serve`, with its own configuration file and
//! data folder inside the cluster's folder.
//!
//! - `start`, `detach`, `stop` and `status` implement the commands.
//! - `plan` lists the processes in `dev.toml`, with addresses from `listeners`.
//! - `supervisor` keeps them running, takes requests through `control` and publishes their state
//!   through `record`.
//! - `threads` runs servers inside one process instead.
//! - `roster` checks that a starting cluster is ready.
//! - `lock` shows that the cluster runs, and `registry` lets clients find it.

mod control;
mod detach;
mod environment;
mod files;
mod keys;
mod listeners;
pub(crate) mod lock;
mod lookup;
mod plan;
mod record;
mod registry;
mod roster;
mod start;
mod status;
mod stop;
pub(crate) mod supervisor;
pub(crate) mod threads;

pub use self::control::start_again;
pub use self::environment::path_of_tasks;
pub(crate) use self::keys::admin_name;
pub use self::lookup::{is_running, lacks};
pub use self::plan::core_count;
pub use self::start::start;
pub use self::status::{ProcessJson, leader_pid, leading, node, running, status};
pub use self::stop::stop;
