//! The runtime that all Remuda processes share: sockets, clock, shutdown, configuration and
//! logging.
//!
//! A [`daemon`] loads its [`config`], locks its [`data_folder`] and listens through [`network`].
//! Its event loop polls the network until the next deadline of the [`clock`], or until a [`waker`]
//! or [`stop`] interrupts the poll. [`logic`] holds the state machines without I/O, which the
//! simulator also runs. [`pubsub`] carries telemetry, and [`files`] abstracts the disk. The crate
//! moves records without interpreting them and has no tier-specific code.

mod access_file;
pub mod acl;
pub mod bare;
pub mod checks;
pub mod clock;
pub mod config;
pub mod cores;
pub mod daemon;
pub mod data_folder;
pub mod descriptors;
pub mod direct;
mod disk_watch;
pub mod display;
pub mod exposure;
pub mod files;
mod keepalive;
mod kept_port;
pub mod keys;
pub mod locale;
pub mod log;
pub mod logic;
pub mod machine;
pub mod network;
mod polled;
pub mod pool;
pub mod private_keys;
pub mod process;
pub mod pubsub;
pub mod random;
pub mod status;
pub mod stop;
pub mod text;
pub mod units;
pub mod unpark;
pub mod user_folders;
pub mod waker;
