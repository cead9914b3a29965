//! The flags of `remuda submit`, which are also the language of job files and `#REMUDA` lines.
//!
//! - `submit.rs` declares the flags that are not plain options.
//! - `layers.rs` turns flags from several places into one command.
//! - `file.rs` reads job files, and `directives.rs` the lines of a script.
//! - `array.rs`, `inputs.rs`, `items.rs` and `parameters.rs` parse single values, and `reading.rs` reads scripts and pipes.

mod array;
mod common;
mod directives;
pub(crate) mod file;
mod inputs;
mod items;
mod layers;
mod parameters;
mod reading;
mod submit;

pub use self::array::Numbers;
pub use self::common::{ClusterArgs, OutputArgs, local_path};
pub(crate) use self::directives::has_directives;
pub use self::items::is_mark;
pub use self::layers::variables;
pub use self::parameters::read as parameter;
pub(crate) use self::reading::start_of;
pub use self::reading::{list, script};
pub use self::submit::{FlowArgs, Submit};
