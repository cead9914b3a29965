//! `remuda up`, `remuda down` and `remuda serve machine`: a cluster on hosts that SSH reaches.
//!
//! On the user's machine, `record` remembers the hosts and `ssh` calls them. `survey` checks them and
//! copies the program, `up` starts them, `settling` waits for their nodes, and `down` stops them.
//! `adoption` finds the hosts of another admin.
//! On a host, `agent` answers the `requests`, `service` starts and stops the supervisor, and `machine`
//! is that supervisor.

mod adoption;
pub mod agent;
pub mod down;
mod host_node;
pub mod machine;
mod record;
mod requests;
mod service;
mod settling;
mod ssh;
mod survey;
pub mod up;

pub use self::record::tasks_can_read_a_master;
