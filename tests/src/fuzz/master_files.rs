//! Starts a master on a damaged log or snapshot.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use consensus::{Config, Disk, Log, LogParams, Member};
use fake_disk::FakeDisk;
use fastrand::Rng;
use master::logic::replicated::cluster::Cluster;
use node::files::Files;
use proto::ids::LogIndex;
use proto::time::Instant;

use super::damage::{self, Image};
use crate::lone_master::{FOLDER, LoneMaster};
use crate::years::{Life, Plan};

const SHAPE: LogParams = LogParams { seed: 1, file_bytes: 4 << 10 };

/// The folder of a master with people, workers and jobs, some of them in its snapshot.
static VALID: LazyLock<Image> = LazyLock::new(|| {
    let plan = Plan { days: 1, jobs: 8, log_file_bytes: SHAPE.file_bytes, is_leaking: false };
    let mut life = Life::begin(plan, 2);
    (0..16).for_each(|_| life.round());
    Image::of(&life.files)
});

fn starts(disk: &FakeDisk) -> bool {
    LoneMaster::start(disk, Config::default()).is_ok()
}

fn open_log(disk: &FakeDisk, mut each: impl FnMut(&[u8])) -> Log {
    let mut each = |record: &[u8]| {
        each(record);
        Ok(LogIndex(0))
    };
    Log::open(Arc::new(disk.clone()), &Path::new(FOLDER).join("log"), SHAPE, &mut each)
        .expect("a valid log")
}

/// A first byte of 0 appends the rest as a record with a valid checksum. Otherwise the rest damages
/// the folder.
pub(super) fn run_log(input: &[u8]) -> bool {
    match input.split_first() {
        Some((0, record)) if !record.is_empty() => {
            let disk = VALID.disk();
            open_log(&disk, |_| {}).append(record, LogIndex(0)).is_ok() && starts(&disk)
        }
        _ => starts(&VALID.damaged(input.get(1..).unwrap_or_default()).disk()),
    }
}

pub(super) fn log_seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> =
        damage::seeds().iter().map(|it| [&[1], &it[..]].concat()).collect();
    open_log(&VALID.disk(), |record| seeds.push([&[0], record].concat()));
    seeds
}

fn is_snapshot(path: &Path) -> bool {
    path.starts_with(Path::new(FOLDER).join("snapshots")) && !path.ends_with("reserve")
}

/// Replaces the snapshots with the input and its valid checksum, and decodes them. The master does
/// not run, because it trusts that a state with a valid checksum is consistent.
pub(super) fn run_snapshot(input: &[u8]) -> bool {
    let mut image = VALID.clone();
    for (_, content) in image.0.iter_mut().filter(|(path, _)| is_snapshot(path)) {
        *content = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    }
    let files: Arc<dyn Files> = Arc::new(image.disk());
    Disk::open(&files, Path::new(FOLDER)).is_ok_and(|(_, recovered)| {
        Member::new(Config::default(), recovered, Cluster::default(), Rng::with_seed(1), Instant(0))
            .is_ok()
    })
}

pub(super) fn snapshot_seeds() -> Vec<Vec<u8>> {
    let snapshots = VALID.0.iter().filter(|(path, _)| is_snapshot(path));
    snapshots.map(|(_, content)| content[..content.len() - size_of::<u32>()].to_vec()).collect()
}
