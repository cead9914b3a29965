//! `remuda cluster setting`.

use client::logic::jobs::Write;
use master::logic::replicated::collections::{PERIOD_KEY, PERIOD_S};
use master::logic::replicated::merges::{MERGE_AT, MERGE_AT_KEY};
use remuda::flags::ClusterArgs;
use terminal::connect::{OrFail, connect};
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Setting;

pub(super) fn run(
    setting: Setting,
    new: Option<u64>,
    cluster: &ClusterArgs,
) -> Result<(), Failure> {
    let (key, default, most) = match setting {
        Setting::SweepPeriodS => (PERIOD_KEY, PERIOD_S, u64::MAX),
        Setting::FoldSegments => (MERGE_AT_KEY, MERGE_AT, MERGE_AT),
    };
    if new.is_some_and(|it| it > most) {
        return Err(Failure::usage(format!("this setting is at most {most}")));
    }
    let client = connect(cluster)?;
    if let Some(new) = new {
        let write = Write { key: key.to_vec(), value: Some(new.to_string().into()) };
        client.transact(Vec::new(), vec![write]).or_fail()?;
    }
    let stored = client.keys(key, b"", 1).or_fail()?.items.pop().filter(|it| it.key == key);
    let value = stored.and_then(|it| String::from_utf8_lossy(&it.value).trim().parse().ok());
    output::print(&format!("{}\n", value.unwrap_or(default)))
}
