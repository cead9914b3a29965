//! Measures storing and fetching one large file and many small ones, compared with the local file
//! system.
//!
//! A file counts as stored once all its replicas are on disk, so the local baseline syncs too.
//! Fetched and mounted files are compared with the originals.

use std::path::{Path, PathBuf};

use client::{Client, Times};
use node::clock::Clock;
use proto::description::InputSource;
use proto::ids::FileId;
use proto::name::Pointer;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::BenchCluster;
use super::mounted::{LARGE_BYTES, SMALL, small_paths};
use super::native::Until;
use super::report::{Line, Printer, mib};
use super::{mounted, native};

const SMALL_BYTES: u64 = 4 << 10;

const SYNCED: &str = "the file system: a copy for each replica, then fsync";

const SYNCED_AT_ONCE: &str = "the file system: a copy of all for each replica, then one syncfs";

const WRITTEN: &str = "the file system: copy";

/// The names of the synced copies, one for each of the default replicas.
const REPLICAS: [&str; 2] = ["first", "second"];

/// Runs the measurements.
pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    let place = cluster.folder().join("files");
    make_folder(&place)?;
    let mut random = node::random::generator().context(|| "draw bytes".into())?;
    let file = large(cluster.client(), &place, &mut random, printer)?;
    let tree = small(cluster.client(), &place, &mut random, printer)?;
    let large = InputSource::File { file, length: LARGE_BYTES, is_executable: false };
    let small = InputSource::Tree { tree: tree.file, length: tree.length };
    mounted::run(cluster, &place, large, small, &mut random, printer)
}

fn make_folder(path: &Path) -> Result<(), Failure> {
    std::fs::create_dir(path).context(|| format!("make {}", path.display()))
}

pub(super) fn timed<T>(
    clock: Clock,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<(T, Duration), Failure> {
    let begin = clock.now();
    let done = work()?;
    Ok((done, clock.now().since(begin)))
}

fn large(
    client: &Client,
    place: &Path,
    random: &mut fastrand::Rng,
    printer: Printer,
) -> Result<FileId, Failure> {
    let [source, copy, got] = ["large", "large-copy", "large-got"].map(|name| place.join(name));
    native::make(&source, LARGE_BYTES, random)?;
    let files = [(source.clone(), copy.clone())];
    let per_second = |time: Duration| mib(LARGE_BYTES) / time.as_secs_f64();
    let clock = Clock::start();

    let replicas = REPLICAS.map(|name| (source.clone(), copy.with_extension(name)));
    let limit = native::copy(&replicas, Until::Synced)?;
    let (file, put) = timed(clock, || client.put_file(&source).or_fail())?;
    let line = Line::new("files", "put_mib_per_s", per_second(put), "MiB/s");
    printer.line(&line.beside(per_second(limit), SYNCED))?;

    // Start both measurements right after removing a copy. If a virtual machine must request each
    // new page from its host, the second one would otherwise pay that cost.
    replicas.iter().try_for_each(|(_, copy)| remove_file(copy))?;
    let limit = native::copy(&files, Until::Written)?;
    remove_file(&copy)?;
    let (_, get) = timed(clock, || client.get_file(file, &got).or_fail())?;
    native::compare(&source, &got)?;
    let line = Line::new("files", "get_mib_per_s", per_second(get), "MiB/s");
    printer.line(&line.beside(per_second(limit), WRITTEN))?;
    remove_file(&got)?;
    Ok(file)
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    std::fs::remove_file(path).context(|| format!("remove {}", path.display()))
}

/// Creates `folder` with the empty subfolders for the small files.
fn make_small_folders(folder: &Path) -> Result<(), Failure> {
    make_folder(folder)?;
    (0..SMALL.0).try_for_each(|outer| make_folder(&folder.join(format!("{outer:02}"))))
}

fn small(
    client: &Client,
    place: &Path,
    random: &mut fastrand::Rng,
    printer: Printer,
) -> Result<Pointer, Failure> {
    let [source, synced, written, got] =
        ["small", "small-synced", "small-written", "small-got"].map(|name| place.join(name));
    make_small_folders(&source)?;
    small_paths(&source).try_for_each(|path| native::make(&path, SMALL_BYTES, random))?;
    let copies = |to: &Path| -> Result<Vec<(PathBuf, PathBuf)>, Failure> {
        make_small_folders(to)?;
        Ok(small_paths(&source).zip(small_paths(to)).collect())
    };
    let per_second = |time: Duration| (SMALL.0 * SMALL.1) as f64 / time.as_secs_f64();
    let clock = Clock::start();

    let [first, second] = REPLICAS.map(|name| copies(&synced.with_extension(name)));
    let limit = native::copy(&[first?, second?].concat(), Until::SyncedAtOnce)?;
    let put = || client.put_tree(&source, Times::Without, &mut |_| ()).or_fail();
    let (stored, put) = timed(clock, put)?;
    let tree = stored.pointer;
    let line = Line::new("files", "small_put_per_s", per_second(put), "files/s");
    printer.line(&line.beside(per_second(limit), SYNCED_AT_ONCE))?;

    let limit = native::copy(&copies(&written)?, Until::Written)?;
    let get = || client.get_tree(tree.file, &got, &mut |_| ()).or_fail();
    let (_, get) = timed(clock, get)?;
    for (stored, found) in small_paths(&source).zip(small_paths(&got)) {
        native::compare(&stored, &found)?;
    }
    let line = Line::new("files", "small_get_per_s", per_second(get), "files/s");
    printer.line(&line.beside(per_second(limit), WRITTEN))?;
    Ok(tree)
}
