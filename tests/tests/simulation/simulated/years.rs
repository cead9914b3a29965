//! A short form of `make years`.

use cluster_tests::years::{self, Plan};

const SHORT: Plan = Plan { days: 240, jobs: 25_000, log_file_bytes: 32 << 10, is_leaking: false };

#[test]
#[ignore = "make test-long"]
fn a_master_does_not_grow_over_months() {
    years::run(SHORT, |period| println!("{period}")).unwrap();
}

#[test]
#[ignore = "make test-long"]
fn workers_that_stay_in_the_roster_forever_are_found() {
    let found = years::run(Plan { is_leaking: true, ..SHORT }, |_| {}).unwrap_err();
    assert!(found.contains("the state grows"), "{found}");
}
