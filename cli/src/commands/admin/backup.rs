//! `remuda cluster backup`, `restore`, `refill` and `resume-deletion`.

use client::Code;
use master::{RestoreKind, Restored};
use node::display::{date, format_bytes};
use node::stop::Stop;
use proto::access::key_of;
use proto::time::Duration;
use remuda::flags::ClusterArgs;
use terminal::connect::connect;
use terminal::failure::{Context, Failure};
use terminal::output::{self, progress};
use transfer::backup::{
    self, Address, Choice, FileOptions, Progress, Saved, SavedState, Tally, Written,
};

use crate::flags::BackupPlace;

pub(crate) fn address(place: &BackupPlace) -> Address<'_> {
    Address { folder: &place.folder, key: place.key.as_deref() }
}

/// Runs `remuda cluster backup`.
pub(crate) fn save(place: &BackupPlace, cluster: &ClusterArgs) -> Result<(), Failure> {
    let saved = SavedState::open(address(place))?;
    print_written(
        place,
        saved.save(&connect(cluster)?, &mut |text| output::note(Code::Progress, text))?,
    )
}

/// Runs `remuda cluster backup --files`.
pub(crate) fn save_with_files(
    place: &BackupPlace,
    options: FileOptions,
    cluster: &ClusterArgs,
) -> Result<(), Failure> {
    let saved = SavedState::open(address(place))?;
    let client = connect(cluster)?;
    let mut stop = None;
    // Until the copying begins, a signal may simply end the process.
    let begin = || {
        stop.insert(Stop::on_signals()?).on_request(backup::interrupt);
        Ok(bar())
    };
    let result = saved
        .save_with_files(&client, options, begin, &mut |text| output::note(Code::DataAtRisk, text));
    let Saved { written, tally, outcome } =
        result.map_err(|error| match stop.filter(Stop::is_requested) {
            Some(stop) => Failure::interrupted(&stop),
            None => error.into(),
        })?;
    print_written(place, written)?;
    output::print(&format!("{} were new\n", described(tally)))?;
    Ok(outcome?)
}

/// Runs `remuda cluster refill`.
pub(crate) fn refill(place: &BackupPlace, cluster: &ClusterArgs) -> Result<(), Failure> {
    let (tally, is_whole) =
        backup::refill(address(place), &connect(cluster)?, bar(), &mut |text| {
            output::note(Code::DataAtRisk, text)
        })?;
    output::print(&format!("{} are back\n", described(tally)))?;
    Ok(is_whole?)
}

fn bar() -> Progress {
    let bar = progress::Progress::walk();
    Box::new(move |tally| bar.show_walk(tally.block_count, tally.byte_count))
}

fn print_written(
    place: &BackupPlace,
    Written { byte_count, index }: Written,
) -> Result<(), Failure> {
    let place = place.folder.display();
    let size = format_bytes(byte_count);
    output::print(&format!("{place}: {size}, as of log index {index}\n"))
}

fn described(tally: Tally) -> String {
    format!("{} blocks ({})", tally.block_count, format_bytes(tally.byte_count))
}

/// Runs `remuda cluster restore`.
pub(crate) fn restore(
    place: &BackupPlace,
    choice: Option<&Choice>,
    kind: RestoreKind,
    config: &master::Config,
) -> Result<(), Failure> {
    let saved = SavedState::open(address(place))?;
    let (backup, old) = saved.read(choice)?;
    let Restored { cluster, address } =
        master::restore(config, &backup, old.clone().and_then(|old| old.key), kind)
            .context(|| "restore into an empty data folder".into())?;
    let taken = date(Duration::from_secs(backup.taken_s));
    output::note(
        Code::NextStep,
        &format!("the cluster is as it was at {taken}; start it: remuda serve master"),
    );
    if key_of(&address).is_some() {
        output::note(
            Code::Security,
            "keys that were revoked since then are valid again: check `remuda access`",
        );
    }
    if kind == RestoreKind::Copy {
        // People's cluster files do not know the new key, but the master's own file does.
        let folder = node::text::quoted(&config.node.data.to_string_lossy());
        let selector = if key_of(&address).is_some() { &folder } else { &address };
        output::note(
            Code::NextStep,
            &format!("the copy is at {address}; choose it with --cluster {selector}"),
        );
    } else if old.is_none_or(|old| !old.addresses.contains(&address)) {
        output::note(
            Code::NextStep,
            &format!(
                "unless they know it, add \"{address}\" to `masters` of every node and to `addresses` \
             in people's cluster files"
            ),
        );
    }
    if saved.has_files() {
        output::note(
            Code::NextStep,
            "once the storage nodes run, bring the files back: remuda cluster refill BACKUP",
        );
    } else if kind != RestoreKind::NewMasters {
        output::note(
            Code::DataAtRisk,
            "this backup holds no files, so `remuda check` will list them all as lost",
        );
    }
    match kind {
        RestoreKind::NewMasters => {}
        RestoreKind::NewMachines => output::note(
            Code::NextStep,
            "unfinished jobs are held until the files are back or given up",
        ),
        RestoreKind::Copy => {
            output::note(Code::NextStep, "unfinished jobs are held until you release them")
        }
    }
    output::note(
        Code::NextStep,
        "no file is deleted until you run: remuda cluster resume-deletion",
    );
    output::print(&format!("{cluster}\n"))
}

/// Runs `remuda cluster resume-deletion`.
pub(crate) fn resume_deletion(cluster: &ClusterArgs) -> Result<(), Failure> {
    remuda::admin::backup::resume_deletion(&connect(cluster)?)?;
    output::print("files that no job and no name refers to will be deleted\n")
}
