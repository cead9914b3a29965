//! Tests the libraries, HTTP and the commands of the manual.

pub(crate) mod dashboard;
pub(crate) mod gateway;
pub(crate) mod manual;
pub(crate) mod rust_api;
pub(crate) mod third_party;
