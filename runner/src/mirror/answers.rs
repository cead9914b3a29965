//! Answers the questions of one job's workers, and stores the files that they ask for.
//!
//! Beside what was asked for, only the files of installations and the next items are stored.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use client::{Client, ClientError};
use node::descriptors::path_of;
use node::display::format_bytes;
use node::private_keys::has_private_key;
use parking_lot::{Mutex, RwLock};
use proto::mirror::{
    Answer, Answers, Attributes, Copied, Creation, Entry, Kind, Listing, Question, RawPath,
};
use rustix::fs::OFlags;

use super::ahead::{files_like, is_small, listings_below, ways_from};
use super::boundary::Reach;
use super::entries::{attributes_of, failed};
use super::grants::Grants;
use super::versions::Versions;

/// A file up to this size is read at once.
const READ_BYTES: u64 = 16 << 20;

/// So much is stored together.
const BATCH_BYTES: u64 = 32 << 20;

/// The number of small items that follow one.
const NEXT_ITEMS: usize = 64;

/// After so many questions about the names in one folder, it is listed, if it has at most that many for each.
const LISTED_AFTER: usize = 8;
const ENTRIES_PER_QUESTION: usize = 128;

/// The largest copy that needs no `--copy` on the user's own machine.
const COPY_BYTES: u64 = 1 << 30;
const COPY_ENTRIES: usize = 100_000;

/// How often a large file is read if it changes meanwhile.
const TRIES: usize = 3;

/// The most paths that the end of a run looks at.
const SENT_PATHS: usize = 100_000;

/// What the jobs of a run share.
pub(super) struct Source {
    /// A task's changes are applied under its write lock, so no answer shows a part of them.
    pub(super) grants: RwLock<Grants>,
    pub(super) consent: Consent,
    pub(super) record: Mutex<Record>,
}

/// Whether a worker without FUSE gets a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    None,
    /// The cluster is the user's own, on this machine.
    UpToLimit,
    Given,
}

/// What the user is told at the end.
#[derive(Default)]
pub(super) struct Record {
    /// The files that have left, other than items and those of installations.
    pub(super) sent: BTreeSet<PathBuf>,
    pub(super) versions: Versions,
    /// The hidden entries of the home for which tasks have got the worker's.
    pub(super) hidden: BTreeSet<PathBuf>,
    /// The files that have stayed because they hold a private key.
    pub(super) keys: BTreeSet<PathBuf>,
    pub(super) has_copied: bool,
    pub(super) lacking_in_copy: BTreeSet<PathBuf>,
    /// The size of a copy that has lacked consent.
    pub(super) refused_copy: Option<String>,
}

/// What was answered for one job. It keeps the first version of each file.
pub(super) struct Answered {
    /// It keeps those files from garbage collection.
    client: Client,
    stamp: u64,
    /// The items that are files, in the order of their tasks, and the position of each.
    items: Vec<PathBuf>,
    positions: HashMap<PathBuf, usize>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    contents: HashMap<PathBuf, Answer>,
    question_counts: HashMap<PathBuf, usize>,
}

/// A file on its way into storage.
enum Storing {
    Over(Answer),
    Begun(Answer, Box<dyn FnOnce() -> Result<(), ClientError>>),
}

impl Answered {
    pub(super) fn new(client: &Client, items: Vec<PathBuf>) -> Result<Answered, ClientError> {
        let positions = items.iter().cloned().zip(0..).collect();
        let stamp = client.sweep_round()?;
        Ok(Answered {
            client: client.protecting(),
            stamp,
            items,
            positions,
            state: Mutex::default(),
        })
    }

    /// Returns a new beginning, if this process was stopped for so long that its files may be gone.
    pub(super) fn renewed(&self, client: &Client) -> Result<Option<Answered>, ClientError> {
        self.client
            .has_lapsed(self.stamp)
            .then(|| Answered::new(client, self.items.clone()))
            .transpose()
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn answer(
        &self,
        source: &Source,
        question: &Question,
    ) -> Result<Answers, ClientError> {
        match question {
            Question::Entry(path) => {
                let grants = source.grants.read();
                let entry = if grants.admits(path) { grants.entry(path) } else { Entry::Refused };
                if entry == Entry::OfWorker(Creation::Discarded) && path.exists() {
                    source.record.lock().hidden.insert(path.to_path_buf());
                }
                let mut answers = self.listings_around(&grants, path);
                answers.extend(ways_from(&grants, path));
                answers.insert(0, (question.clone(), Answer::Entry(entry)));
                Ok(answers)
            }
            Question::Listing(folder) => {
                let grants = source.grants.read();
                let answer = grants.listing(folder, usize::MAX).unwrap_or(Answer::Refused);
                let ahead = listings_below(&grants, folder);
                Ok([(question.clone(), answer)].into_iter().chain(ahead).collect())
            }
            Question::Content(path) => {
                let (mut paths, listings) = match self.positions.get(&**path) {
                    Some(position) => (self.items_after(*position), Vec::new()),
                    None => files_like(&source.grants.read(), path),
                };
                paths.insert(0, path.to_path_buf());
                let answers = self.contents(source, &paths)?;
                let mut answers = Vec::from_iter(
                    paths.into_iter().map(RawPath).map(Question::Content).zip(answers),
                );
                answers.retain(|(asked, answer)| {
                    asked == question || matches!(answer, Answer::Content(..))
                });
                answers.extend(listings);
                Ok(answers)
            }
            Question::Copy => Ok(vec![(Question::Copy, self.copy(source)?)]),
        }
    }

    fn listings_around(&self, grants: &Grants, path: &Path) -> Answers {
        let Some(folder) = path.parent() else { return Vec::new() };
        if grants.boundary.is_installed(folder) {
            return listings_below(grants, folder);
        }
        let mut state = self.state.lock();
        let count = state.question_counts.entry(folder.to_owned()).or_default();
        *count += 1;
        let most = (*count >= LISTED_AFTER && count.is_power_of_two())
            .then(|| *count * ENTRIES_PER_QUESTION);
        drop(state);
        let listing = most.and_then(|most| grants.listing(folder, most));
        let listing = listing.filter(|answer| matches!(answer, Answer::Listing(_)));
        Vec::from_iter(listing.map(|answer| (Question::Listing(RawPath::of(folder)), answer)))
    }

    fn items_after(&self, position: usize) -> Vec<PathBuf> {
        let next = self.items[position + 1..].iter().take(NEXT_ITEMS);
        next.filter(|it| is_small(it)).cloned().collect()
    }

    /// Stores files, and returns the answer for each.
    fn contents(&self, source: &Source, paths: &[PathBuf]) -> Result<Vec<Answer>, ClientError> {
        let mut answers = Vec::with_capacity(paths.len());
        while answers.len() < paths.len() {
            let mut batch = Vec::new();
            let mut byte_count = 0;
            for path in &paths[answers.len()..] {
                let storing = self.begin(source, path)?;
                if let Storing::Begun(Answer::Content(attributes, _), _) = &storing {
                    // Each put takes some memory of its own.
                    byte_count += attributes.length.max(4_096);
                }
                batch.push((path, storing));
                if byte_count >= BATCH_BYTES {
                    break;
                }
            }
            for (path, storing) in batch {
                answers.push(match storing {
                    Storing::Over(answer) => answer,
                    Storing::Begun(answer, wait) => {
                        wait()?;
                        self.state.lock().contents.entry(path.clone()).or_insert(answer).clone()
                    }
                });
            }
        }
        Ok(answers)
    }

    fn begin(&self, source: &Source, path: &Path) -> Result<Storing, ClientError> {
        if let Some(answer) = self.state.lock().contents.get(path) {
            return Ok(Storing::Over(answer.clone()));
        }
        let unreadable = |error| cannot("read", path, error);
        let grants = source.grants.read();
        let (mut file, mut attributes) = match open(&grants, path) {
            Ok(Some(opened)) => opened,
            Ok(None) => return Ok(Storing::Over(Answer::Refused)),
            Err(error) => return Ok(Storing::Over(failed(&error))),
        };
        let mut bytes = Vec::new();
        let is_small = attributes.length <= READ_BYTES;
        if is_small {
            (&file).take(attributes.length).read_to_end(&mut bytes).map_err(unreadable)?;
            attributes.length = bytes.len() as u64;
        }
        // Packages have made-up keys in their tests and manuals.
        let is_installed = grants.boundary.is_installed(path);
        let is_allowed_gap = grants.boundary.allowed_gaps.has(path);
        drop(grants);
        let has_key = match is_small {
            _ if is_installed => Ok(false),
            true => has_private_key(&bytes[..]),
            false => has_private_key(&file).and_then(|has| file.rewind().map(|()| has)),
        };
        if has_key.map_err(unreadable)? {
            source.record.lock().keys.insert(path.to_owned());
            let denial = failed(&rustix::io::Errno::ACCESS.into());
            return Ok(Storing::Over(if is_allowed_gap { denial } else { Answer::Refused }));
        }
        let mut record = source.record.lock();
        if !is_installed && !self.positions.contains_key(path) && record.sent.len() < SENT_PATHS {
            record.sent.insert(path.to_owned());
            record.versions.add(path, &attributes).map_err(|it| cannot("record", path, it))?;
        }
        drop(record);
        if is_small {
            let (stored, begun) = self.client.begin_put_bytes(bytes)?;
            let wait = move || begun.wait()?.map(drop);
            return Ok(Storing::Begun(Answer::Content(attributes, stored), Box::new(wait)));
        }
        for _ in 0..TRIES {
            let stored = self.client.put_file(&path_of(&file));
            let after = attributes_of(&file.metadata().map_err(unreadable)?, attributes.may_change);
            if (after.length, after.modified) == (attributes.length, attributes.modified) {
                return Ok(Storing::Begun(
                    Answer::Content(attributes, stored?),
                    Box::new(|| Ok(())),
                ));
            }
            attributes = after;
        }
        Err(cannot("store", path, io::Error::other("it keeps changing")))
    }

    fn copy(&self, source: &Source) -> Result<Answer, ClientError> {
        let (mut entries, lacking, byte_count) =
            entries_of_copy(&source.grants.read(), source.consent);
        let is_large = byte_count > COPY_BYTES || entries.len() > COPY_ENTRIES;
        if source.consent == Consent::None || source.consent == Consent::UpToLimit && is_large {
            let more = if is_large { "more than " } else { "" };
            source.record.lock().refused_copy = Some(format!("{more}{}", format_bytes(byte_count)));
            return Ok(Answer::Refused);
        }
        source.record.lock().has_copied = true;
        source.record.lock().lacking_in_copy.extend(lacking);
        let is_file =
            |it: &&mut Copied| matches!(&it.entry, Entry::Present(it) if it.kind == Kind::File);
        let files = Vec::from_iter(entries.iter_mut().filter(is_file));
        let paths = Vec::from_iter(files.iter().map(|copied| copied.path.to_path_buf()));
        for (copied, answer) in files.into_iter().zip(self.contents(source, &paths)?) {
            if let Answer::Content(attributes, file) = answer {
                copied.entry = Entry::Present(attributes);
                copied.content = Some(file);
            } else {
                copied.entry = Entry::Refused;
                source.record.lock().lacking_in_copy.insert(copied.path.to_path_buf());
            }
        }
        Ok(Answer::Copy(entries))
    }
}

fn cannot(operation: &'static str, path: &Path, source: io::Error) -> ClientError {
    ClientError::File { operation, path: path.to_owned(), source }
}

/// Returns `None` if a file may not leave.
fn open(grants: &Grants, path: &Path) -> io::Result<Option<(File, Attributes)>> {
    let found = path.symlink_metadata().ok();
    let reach = grants.reach(path, found.as_ref());
    if !grants.admits(path) || !matches!(reach, Reach::Changeable | Reach::Readable) {
        return Ok(None);
    }
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let found = file.metadata()?;
    Ok(found.is_file().then(|| (file, attributes_of(&found, reach == Reach::Changeable))))
}

/// Returns all that tasks may change with the ways there, what of it must stay here, and the bytes. Without
/// consent, it ends soon behind the limit.
fn entries_of_copy(grants: &Grants, consent: Consent) -> (Vec<Copied>, Vec<PathBuf>, u64) {
    let boundary = &grants.boundary;
    let named = boundary.ways.iter().chain(&boundary.trees).chain(&boundary.allowed_gaps.plain);
    let named = named.filter(|path| grants.is_covered(path) && grants.admits(path));
    let mut open = BTreeSet::from_iter(named.flat_map(|path| path.ancestors()).map(Path::to_owned));
    open.remove(Path::new("/"));
    let mut entries = Vec::new();
    let mut lacking = Vec::new();
    let mut byte_count = 0;
    while let Some(path) = open.pop_first() {
        if consent != Consent::Given && (entries.len() > COPY_ENTRIES || byte_count > COPY_BYTES) {
            break;
        }
        let mut entry = grants.entry(&path);
        let is_software = boundary.is_installed(&path) || boundary.programs.contains(&path);
        match &entry {
            Entry::Present(it) if !it.may_change && is_software => {
                entry = Entry::OfWorker(Creation::OnWorker);
                open.retain(|inner| !inner.starts_with(&path));
            }
            Entry::Present(it) if it.kind == Kind::Folder => {
                if let Some(Answer::Listing(Listing { entries, .. })) =
                    grants.listing(&path, usize::MAX)
                {
                    open.extend(entries.iter().map(|(name, _)| path.join(name)));
                }
            }
            Entry::Present(it) => byte_count += it.length,
            Entry::OfWorker(_) | Entry::Absent(Creation::ComesHome) => {}
            Entry::Absent(_) => continue,
            Entry::Refused => {
                // No task means the cluster's own folder.
                lacking.extend((!(path.is_dir() && node::keys::holds_keys(&path))).then_some(path));
                continue;
            }
        }
        entries.push(Copied { path: RawPath(path), entry, content: None });
    }
    (entries, lacking, byte_count)
}
