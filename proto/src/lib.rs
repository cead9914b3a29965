//! The formats and rules on which all Remuda processes must agree, byte for byte.
//!
//! [`messages`] declares the wire structs from the field types in [`wire`] and the enumerations in
//! [`status`]. [`catalogue`] numbers them and [`record`] frames them; start reading with those two.
//! [`description`], [`manifest`], [`tree`], [`segment`], [`live_set`] and [`name`] define stored
//! formats. [`digest`] gives blocks their UUIDs, and [`ring`] and [`register`] place data on
//! storage nodes. [`access`] says which key may send which message.
//!
//! This crate uses no sockets, files or clocks. Every tier and client depends on it, and it depends
//! on no other Remuda crate.

pub mod access;
pub mod catalogue;
pub mod description;
pub mod digest;
pub mod flow;
pub mod gap;
pub mod ids;
pub mod keepers;
pub mod layout;
pub mod limits;
pub mod live_set;
mod macros;
pub mod manifest;
pub mod messages;
pub mod mirror;
pub mod name;
pub mod proof;
pub mod reads;
pub mod record;
pub mod register;
pub mod ring;
pub mod secret;
pub mod segment;
pub mod sentence;
pub mod status;
pub mod time;
pub mod tree;
pub mod wire;

/// The newest data format that this version reads. Formats 1 to 5 are released, in 0.1.0 to 0.5.0,
/// and never change. Format 6 takes further changes until it is released.
pub const FORMAT: u32 = 6;

/// The data format of the previous release. Nodes that read no less run beside this version.
pub const PREVIOUS_FORMAT: u32 = 5;
