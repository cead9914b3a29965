//! Lets programs share locks and registers.

pub(crate) mod lock;
pub(crate) mod registers;
