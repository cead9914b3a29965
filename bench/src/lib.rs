//! `remuda bench`: benchmarks a whole cluster on this machine.
//!
//! `cluster.rs` starts a real cluster as `remuda dev` does, with its folder on a real disk. Most
//! other modules implement one benchmark each, and `report.rs` prints their results. If possible, a
//! result is shown next to a limit measured in the same run. A run with wrong results fails and
//! prints no number.

mod accounting;
mod backup;
mod bytes;
mod cluster;
mod cpu;
mod dependencies;
mod difficult;
mod disk;
mod figures;
mod files;
mod flags;
mod gateway;
mod hot;
mod idle;
mod images;
mod keys;
mod latency;
mod locality;
mod mounted;
mod native;
mod noop;
mod outside;
mod pipeline;
mod processes;
mod python;
mod recover;
mod registers;
mod report;
mod scale;
mod site;
mod spawn;
mod speedup;
mod submit;
mod transfer;
mod turns;
mod workers;

pub use self::figures::run;
pub use self::flags::Bench;
pub use self::report::Line;
