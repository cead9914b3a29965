//! The wire structs, grouped by subject.
//!
//! Every connection starts with the messages in [`session`]. Clients send [`job`], [`keyspace`] and
//! [`lock`] requests to masters, and [`mod@file`] and [`register`] requests to storage. [`node`]
//! covers membership, leases, grants and the ring, and [`task`] covers dispatch and results.
//! [`raft`] and [`sweep`] cover consensus and garbage collection, and [`telemetry`] and [`history`]
//! monitoring.
//!
//! The doc comments of the structs are copied into `docs/reference/protocol.md` and the C header. After
//! changing one, run `UPDATE_EXPECT=1 cargo test --workspace --test protocol`.

pub mod access;
pub mod checkpoint;
pub mod demand;
pub mod file;
pub mod history;
pub mod job;
pub mod keyspace;
pub mod lock;
pub mod loss;
pub mod node;
pub mod open;
pub mod owner;
pub mod part;
pub mod raft;
pub mod recovery;
pub mod register;
pub mod relay;
mod ring;
pub mod running;
pub mod secret;
pub mod session;
pub mod space;
pub mod summary;
pub mod sweep;
pub mod task;
pub mod telemetry;
