//! Measurements for `docs/internals/profiles.md` that need a test build.

use crate::logic::tests::locality::decision_us;

#[test]
#[ignore = "it measures; run it for the figures of docs/internals/profiles.md"]
fn measure_the_cost_of_a_dispatch_decision() {
    for machines in [10, 100, 1_000] {
        let [near, plain] = [true, false].map(|is_near| decision_us(machines, is_near));
        println!("{machines} workers: {near:.1} µs by locality, {plain:.1} µs without");
    }
}
