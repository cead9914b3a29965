//! The states that pools of workers publish in the keyspace.

use node::clock::time_of_day;
use node::display::span;
use proto::time::Duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::blocking::Cluster;
use crate::error::Result;

/// The age from which a state shows that its pool has stopped. A pool writes it every 30 s, unless a
/// call of its provider hangs.
const STALE: Duration = Duration::from_secs(180);

/// The age from which a pool is no longer listed.
const FORGOTTEN: Duration = Duration::from_secs(86_400);

/// A process that starts workers while tasks wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// The person who runs it.
    pub owner: String,
    /// False if its workers run only the tasks of that person.
    pub shared: bool,
    /// The size of one worker in words.
    pub size: String,
    /// The number of its workers that have joined.
    pub workers: u64,
    /// The number of allocations whose worker has not joined yet.
    pub starting: u64,
    /// The most allocations.
    pub max: u64,
    /// A sentence on what it does or waits for.
    pub text: String,
    /// The last error of the batch system or of a worker, until an allocation works again.
    pub error: Option<String>,
    /// The time of this state.
    pub reported_unix_us: u64,
    /// Keys of the kinds of tasks whose first size of memory fits its workers, while the second does not.
    /// Larger pools start no workers for that first size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub first_sizes: Vec<u32>,
}

impl Pool {
    /// The part of the keyspace that has `OWNER/NAME` for each pool.
    #[doc(hidden)]
    pub const PREFIX: &str = "pool/";
}

/// # Pools
impl Cluster {
    /// Lists the pools, as `remuda pool list` does.
    pub fn pools(&self) -> Result<Vec<Pool>> {
        let page = self.client().keys(Pool::PREFIX.as_bytes(), b"", 0)?;
        let mut pools = Vec::new();
        for entry in page.items {
            // Every member can write such a key.
            let text = String::from_utf8_lossy(&entry.value);
            let Ok(mut pool) = serde_json::from_str::<Pool>(&text) else { continue };
            let texts = [&mut pool.name, &mut pool.owner, &mut pool.size, &mut pool.text];
            for text in texts.into_iter().chain(&mut pool.error) {
                *text = text.replace(char::is_control, " ");
            }
            let age = Duration(time_of_day().0.saturating_sub(pool.reported_unix_us));
            if age > STALE {
                pool.first_sizes.clear();
                let age = span(Duration::from_secs(age.0 / 60_000_000 * 60));
                pool.text = format!("it has not reported for {age}: start it again");
            }
            pools.extend((age < FORGOTTEN).then_some(pool));
        }
        Ok(pools)
    }
}
