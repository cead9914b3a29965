//! Carries out one order of a transfer, as a task on a worker.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use remuda::blocking::Cluster;
use remuda::remote::credentials::{self, KEY_ID, SECRET_KEY, TOKEN};
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::export::gather;
use remuda::remote::image::manifest;
use remuda::remote::location::{Location, S3Location};
use remuda::remote::order::{
    ANSWER, CHANGED, EXIT_NOT_REFUSED, EXIT_REFUSED, EXIT_STALE, INPUT, Identity, Listing, NOTE,
    OBJECTS, ORDER, Order, Part, Piece, Upload,
};
use serde::Serialize;

use crate::http::WAS_REFUSED;
use crate::layer;
use crate::meter::Meter;
use crate::registry::Registry;
use crate::s3::{Bucket, IS_STALE};
use crate::web::{Download, Resource};

/// The requests of one task at a time.
const CONNECTIONS: usize = 8;

/// Runs the task. Its argument is the name of its secret, if it has one.
#[must_use]
pub fn task_main() -> ExitCode {
    let folder = |name| PathBuf::from(std::env::var_os(name).unwrap_or_default());
    let task = Task {
        inputs: folder("REMUDA_INPUTS").join(INPUT),
        outputs: folder("REMUDA_OUTPUTS"),
        secret: std::env::args_os().nth(2).and_then(|name| std::env::var(name).ok()),
    };
    let Err(error) = task.run() else { return ExitCode::SUCCESS };
    // The worker hides only whole lines of a secret, but a server's message may quote one key.
    let settings = credentials::settings(&task.secret.unwrap_or_default()).unwrap_or_default();
    let keys = [KEY_ID, SECRET_KEY, TOKEN].into_iter().filter_map(|name| settings.get(name));
    eprintln!("{}", keys.fold(error.to_string(), |text, key| text.replace(key, "***")));
    match [&IS_STALE, &WAS_REFUSED].map(|it| it.load(Ordering::Relaxed)) {
        [true, _] => EXIT_STALE.into(),
        [_, true] => EXIT_REFUSED.into(),
        _ => EXIT_NOT_REFUSED.into(),
    }
}

struct Task {
    inputs: PathBuf,
    outputs: PathBuf,
    secret: Option<String>,
}

impl Task {
    fn run(&self) -> Result<()> {
        let Ok(order) = postcard::from_bytes(&fs::read(self.inputs.join(ORDER))?) else {
            fail!("this worker does not know this kind of transfer: upgrade it");
        };
        match order {
            Order::List(Location::S3(at)) => self.answer(&self.bucket(&at)?.list(&at, OBJECTS)?),
            Order::List(Location::Web { url, .. }) => self.answer(&self.resource(&url)?.list()?),
            Order::ListEach(all) => self.answer(&self.list_each(&all)?),
            Order::Fetch(from, pieces) => self.answer(&self.fetch(&from, &pieces)?),
            Order::Begin { to, overwrites, uploads } => {
                self.answer(&self.begin(&to, overwrites, &uploads)?)
            }
            Order::Send(to, parts) => self.answer(&self.send(&to, &parts)?),
            Order::Complete(to, uploads) => {
                let bucket = self.bucket(&to)?;
                self.answer(&in_parallel(&uploads, |_, it| bucket.complete(it))?)
            }
            Order::Abort(to, uploads) => {
                let bucket = self.bucket(&to)?;
                self.answer(&in_parallel(&uploads, |_, it| bucket.abort(it))?)
            }
            Order::Gather(job, path) => {
                self.answer(&gather(Cluster::connect()?.client(), job, &path)?)
            }
            Order::NameProcessor => self.answer(&manifest::processor()),
            Order::Resolve(reference) => self.answer(&self.registry(&reference)?.image()?),
            Order::Identify(reference) => {
                let digest = self.registry(&reference).and_then(|it| it.identify());
                let identity: Identity = digest
                    .map(|it| (it, manifest::processor().into()))
                    .map_err(|it| it.to_string());
                self.answer(&identity)
            }
            Order::Unpack(reference, layer) => {
                let passes = 1 + u64::from(reference.is_some());
                let meter = Meter::new(layer.length.saturating_mul(passes));
                let mut path = self.inputs.join("0");
                if let Some(reference) = reference {
                    path = std::env::temp_dir().join("layer");
                    self.registry(&reference)?.download(&layer, &path, &meter)?;
                }
                self.answer(&layer::unpack(&path, &layer.content, &self.outputs, &meter)?)
            }
        }
    }

    fn answer(&self, answer: &impl Serialize) -> Result<()> {
        Ok(fs::write(self.outputs.join(ANSWER), postcard::to_stdvec(answer)?)?)
    }

    fn bucket(&self, location: &S3Location) -> Result<Bucket> {
        Bucket::open(location, self.secret.as_deref())
    }

    fn authorization(&self) -> Result<Option<String>> {
        self.secret.as_deref().map(credentials::authorization).transpose()
    }

    fn resource(&self, url: &str) -> Result<Resource> {
        Ok(Resource::new(url.parse()?, self.authorization()?))
    }

    fn registry(&self, reference: &str) -> Result<Registry> {
        Registry::open(reference, self.authorization()?)
    }

    /// Lists objects of one bucket, or files of one server.
    fn list_each(&self, all: &[Location]) -> Result<Vec<Listing>> {
        let bucket = match all.first() {
            Some(Location::S3(first)) => Some(self.bucket(first)?),
            _ => None,
        };
        in_parallel(all, |_, location| {
            let listing = match (location, &bucket) {
                (Location::S3(at), Some(bucket)) => bucket.list(at, OBJECTS),
                (Location::S3(_), None) => fail!("the order mixes S3 and the web"),
                (Location::Web { url, .. }, _) => self.resource(url)?.list(),
            };
            listing.map_err(|error| error.at(location))
        })
    }

    fn fetch(&self, from: &Location, pieces: &[Piece]) -> Result<Vec<()>> {
        let meter = Meter::new(pieces.iter().filter_map(Piece::length).sum());
        let output = |at: usize| self.outputs.join(at.to_string());
        match from {
            Location::Web { url, sha256 } => {
                let resource = self.resource(url)?;
                in_parallel(pieces, |at, piece| {
                    Download {
                        get: &|it| resource.get(it),
                        piece,
                        sha256: sha256.as_ref(),
                        meter: &meter,
                    }
                    .into_file(&output(at))
                })
            }
            Location::S3(from) => {
                let bucket = self.bucket(from)?;
                let fetched = in_parallel(pieces, |at, piece| {
                    let key = &piece.object.key;
                    // The key of a folder's marker was listed without its last slash.
                    if piece.length() == Some(0) && bucket.is_folder(key)? {
                        return Ok(());
                    }
                    if !bucket.download(piece, &output(at)).map_err(|it| it.at(key))? {
                        fail!("{key}: its key begins or ends with a slash, or {CHANGED}");
                    }
                    meter.add(piece.length().unwrap_or(0));
                    Ok(())
                })?;
                bucket.note().map(|it| fs::write(self.outputs.join(NOTE), it)).transpose()?;
                Ok(fetched)
            }
        }
    }

    fn begin(&self, to: &S3Location, overwrites: bool, uploads: &[Upload]) -> Result<Vec<String>> {
        let bucket = self.bucket(to)?;
        if !bucket.has_keys {
            fail!("writing needs keys");
        }
        let found = match bucket.list(to, 0) {
            Err(_) if bucket.may_not_list() && overwrites => {
                fs::write(
                    self.outputs.join(NOTE),
                    "the keys may not list the objects, so the export is not verified",
                )?;
                return in_parallel(uploads, |_, it| bucket.begin(it));
            }
            Err(error) if bucket.may_not_list() => fail!(
                "{error}; the check for existing objects needs the right s3:ListBucket, and \
                 --overwrite does without"
            ),
            found => found?,
        };
        // A key that is both a file and a folder hides objects from the listings of some servers.
        for above in to.key.match_indices('/').map(|(at, _)| &to.key[..at]) {
            let has_content = bucket.find(above)?.is_some_and(|it| it.length != Some(0));
            // Some servers answer for a folder as for an object.
            if has_content && !bucket.is_folder(above)? {
                fail!("{above} is a file, not a folder: choose another place");
            }
        }
        if !to.is_prefix() && found.prefix.is_some() {
            fail!("{} is a folder: add a slash to write into it", to.key);
        } else if !overwrites && let Some(object) = found.objects.first() {
            fail!("{} exists already: choose another place, or add --overwrite", object.key);
        }
        in_parallel(uploads, |_, it| bucket.begin(it))
    }

    fn send(&self, to: &S3Location, parts: &[Part]) -> Result<Vec<String>> {
        let bucket = self.bucket(to)?;
        let input = |at: usize| self.inputs.join(at.to_string());
        let length = |at| input(at).metadata().map_or(0, |it| it.len());
        let meter = Meter::new((0..parts.len()).map(length).sum());
        in_parallel(parts, |at, part| {
            let tag = bucket.write(part, fs::read(input(at))?).map_err(|it| it.at(&part.key));
            meter.add(length(at));
            tag
        })
    }
}

/// Applies `work` to each item and its position. No new item begins after an error.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(usize, &T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>> {
    let (next, (sender, results)) = (AtomicUsize::new(0), std::sync::mpsc::channel());
    std::thread::scope(|scope| {
        for _ in 0..CONNECTIONS.min(items.len()) {
            scope.spawn(|| {
                let take =
                    || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|it| *it < items.len());
                for at in std::iter::from_fn(take) {
                    let stop = |_: &Error| next.store(items.len(), Ordering::Relaxed);
                    // The receiver outlives the threads.
                    let _ = sender.send((at, work(at, &items[at]).inspect_err(stop)));
                }
            });
        }
    });
    let mut results: Vec<_> = results.try_iter().collect();
    results.sort_by_key(|it| it.0);
    results.into_iter().map(|it| it.1).collect()
}
