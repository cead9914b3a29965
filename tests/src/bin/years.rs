//! `make years`: simulates three years of a master, and prints its size for each quarter.

use cluster_tests::years::{self, Plan};

fn main() -> Result<(), String> {
    years::run(Plan::FULL, |period| println!("{period}"))
}
