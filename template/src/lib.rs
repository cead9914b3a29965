//! What a user's command, path or pattern means for one row. Clients and workers share it, and it does no I/O.

pub mod pattern;
pub mod placeholders;
pub mod shell;
