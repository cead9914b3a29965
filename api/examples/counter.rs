//! Counts in two ways from many tasks of one runtime. Programs on many machines can do the same.
//!
//! `cargo run --example counter`

use remuda::{Cluster, LockMode, Transaction};
use tokio::task::JoinSet;

const REGISTER: u64 = 7;

#[tokio::main(flavor = "current_thread")]
async fn main() -> remuda::Result<()> {
    let cluster = Cluster::connect().await?;
    let mut counters = JoinSet::new();
    for _ in 0..10 {
        let cluster = cluster.clone();
        counters.spawn(async move {
            count_with_transaction(&cluster).await?;
            count_under_lock(&cluster).await
        });
    }
    counters.join_all().await.into_iter().collect::<remuda::Result<()>>()?;
    println!("value: {}", number(cluster.value("counter").await?.and_then(|it| it.text)));
    println!("register: {}", number(cluster.register(REGISTER).await?.text));
    Ok(())
}

/// A value has versions, so a write can require that nobody has changed it since the read.
async fn count_with_transaction(cluster: &Cluster) -> remuda::Result<()> {
    loop {
        let (version, text) =
            cluster.value("counter").await?.map_or((0, None), |it| (it.version, it.text));
        let mut change = Transaction::new();
        change.if_version("counter", version).set("counter", (number(text) + 1).to_string());
        if cluster.transact(&change).await?.is_some() {
            return Ok(());
        }
    }
}

/// A register has no conditions, so its writers take turns.
async fn count_under_lock(cluster: &Cluster) -> remuda::Result<()> {
    let _lock = cluster.lock("counter", LockMode::Exclusive).await?;
    let count = number(cluster.register(REGISTER).await?.text);
    cluster.set_register(REGISTER, (count + 1).to_string()).await.map(drop)
}

fn number(text: Option<String>) -> u64 {
    text.and_then(|it| it.parse().ok()).unwrap_or(0)
}
