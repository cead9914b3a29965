//! Prints results as they come, and gives the tasks that ran out of time another try with more.
//!
//! `cargo run --example retry`

use std::time::Duration;

use remuda::{Cluster, Command, Job, Limits, Retry};

#[tokio::main(flavor = "current_thread")]
async fn main() -> remuda::Result<()> {
    let cluster = Cluster::connect().await?;
    let mut command =
        Command::script("#!/bin/sh\nsleep \"$REMUDA_LINE\"; echo \"slept $REMUDA_LINE s\"");
    command.lines(["0", "3", "0.1"]).time_limit(Duration::from_secs(2));
    let job = cluster.submit(&command).await?;
    print_results(&job).await?;

    let mut longer = Retry::failed();
    longer.limits(Limits::new().time_limit(Duration::from_secs(60)));
    if let Some(retry) = job.retry(&longer).await? {
        print_results(&retry).await?;
        retry.wait_for_success().await?;
    }
    Ok(())
}

async fn print_results(job: &Job) -> remuda::Result<()> {
    let mut results = job.results();
    while let Some(result) = results.next().await? {
        let line = result.index;
        match result.check() {
            Ok(result) => print!("line {line}: {}", result.text()),
            Err(error) => println!("line {line}: {error}"),
        }
    }
    Ok(())
}
