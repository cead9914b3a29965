//! Brings the outputs of tasks home, to paths that are made of their rows.
//!
//! `get --as`, `submit --get` and a flow's `get` choose outputs and paths. The one `writer` writes them, and its
//! `record` says what it may replace.

mod job;
mod layout;
mod provenance;
mod record;
mod writer;

pub use self::layout::Layout;
pub(crate) use self::layout::check as check_layouts;
pub(crate) use self::record::Record;
pub(crate) use self::writer::{Claims, Writer};
