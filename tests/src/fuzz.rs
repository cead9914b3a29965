//! The targets of `make fuzz`. Each feeds arbitrary bytes to decoders, which must never panic.
//!
//! The crate in `fuzz/` drives them with libFuzzer, and `tests/tests/corpus.rs` replays its corpus.

mod damage;
mod formats;
mod master_files;
mod network;
mod storage_files;

/// A group of decoders.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target and of its folder in the corpus.
    pub name: &'static str,
    /// Runs one input. Returns true if the decoders accept it.
    pub run: fn(&[u8]) -> bool,
    /// Returns valid inputs for the fuzzer to mutate.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: [Target; 6] = [
    Target { name: "network", run: network::run, seeds: network::seeds },
    Target { name: "formats", run: formats::run, seeds: formats::seeds },
    Target { name: "log", run: master_files::run_log, seeds: master_files::log_seeds },
    Target {
        name: "snapshot",
        run: master_files::run_snapshot,
        seeds: master_files::snapshot_seeds,
    },
    Target { name: "volume", run: storage_files::run_volume, seeds: damage::seeds },
    Target { name: "registers", run: storage_files::run_registers, seeds: damage::seeds },
];
