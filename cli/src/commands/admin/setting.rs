//! `remuda cluster setting`.

use client::logic::jobs::Write;
use master::logic::replicated::data::collections::{KEEP_REPEATED_FILES_KEY, PERIOD_KEY, PERIOD_S};
use master::logic::replicated::data::merges::{MERGE_AT, MERGE_AT_KEY};
use master::logic::replicated::data::trash::{UNDO_PERIODS, UNDO_PERIODS_KEY};
use proto::access::MEMBERS_READ_ALL_KEY;
use remuda::flags::ClusterArgs;
use terminal::connect::{OrFail, connect};
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Setting;

pub(crate) fn run(
    setting: Setting,
    new: Option<u64>,
    cluster: &ClusterArgs,
) -> Result<(), Failure> {
    let (key, default, allowed) = match setting {
        Setting::SweepPeriodS => (PERIOD_KEY, PERIOD_S, 2..=u64::MAX),
        Setting::FoldSegments => (MERGE_AT_KEY, MERGE_AT, 2..=MERGE_AT),
        Setting::KeepRepeatedFiles => (KEEP_REPEATED_FILES_KEY, 1, 0..=1),
        Setting::UndoPeriods => (UNDO_PERIODS_KEY, UNDO_PERIODS, 0..=u64::MAX),
        Setting::MembersReadAll => (MEMBERS_READ_ALL_KEY, 0, 0..=1),
    };
    let (least, most) = allowed.into_inner();
    if new.is_some_and(|new| new < least) {
        return Err(Failure::usage(format!("this setting is at least {least}")));
    }
    if new.is_some_and(|it| it > most) {
        return Err(Failure::usage(format!("this setting is at most {most}")));
    }
    let client = connect(cluster)?;
    if let Some(new) = new {
        let write = Write { key: key.to_vec(), value: Some(new.to_string().into()) };
        client.transact(Vec::new(), vec![write]).or_fail()?;
    }
    let value = client.setting(key).or_fail()?;
    output::print(&format!("{}\n", value.unwrap_or(default)))
}
