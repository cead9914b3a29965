//! Tests of the protocol through the public API: layouts, golden bytes, decoding of arbitrary
//! input, and the files generated from the catalogue.
//!
//! `UPDATE_EXPECT=1 cargo test --workspace --test protocol` regenerates those files. Review the
//! differences afterwards.

#![expect(clippy::unwrap_used, reason = "in a test, the panic is the report")]

mod c_header;
mod decode;
mod enums;
mod generated;
mod golden;
mod layout;
mod markdown;
mod requests;
