//! Runs eight tasks and prints their output, without a runtime.
//!
//! `cargo run --example hello`

use remuda::Command;
use remuda::blocking::Cluster;

fn main() -> remuda::Result<()> {
    let cluster = Cluster::connect()?;
    for result in cluster.run(Command::new("echo").arg("hello from task {index}").array(1..=8))? {
        print!("{}", result.text());
    }
    Ok(())
}
