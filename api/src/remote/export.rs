//! Writes stored files to S3: begins the multipart uploads, sends all parts, completes the uploads,
//! and compares the bucket's listing with what was sent.

use std::collections::{BTreeMap, BTreeSet};

use client::{Client, Code, CutStreams, Resolved, StoredFile};
use proto::ids::JobId;
use proto::limits::BLOCK_BYTES;
use proto::name::Pointer;
use proto::sentence;
use proto::tree::{Folder, Node};

use crate::blocking::Job;
use crate::remote::error::{Error, Result, fail};
use crate::remote::jobs::{Remote, Step, Transfers, Work};
use crate::remote::location::{Location, S3Location, check_key};
use crate::remote::order::{Listing, OBJECTS, Order, PIECE_BYTES, Part, Upload, batches, quoted};
use crate::remote::outline::shown;
use crate::view::JobState;
use crate::{ErrorKind, Source};

/// The most parts that S3 takes for one object.
const PARTS: u64 = 10_000;

struct Export<'a> {
    remote: &'a Remote,
    to: S3Location,
    /// The files by their keys.
    files: BTreeMap<String, StoredFile>,
    /// The uploads that have begun, by their keys.
    uploads: BTreeMap<String, Upload>,
    jobs: Vec<Job>,
    /// True while the same command could go on after a failure.
    can_resume: bool,
    can_verify: bool,
}

impl Transfers<'_> {
    /// Writes a file as an object, or the content of a folder below a prefix.
    pub(crate) fn export(
        &mut self,
        source: &Source,
        to: &S3Location,
        overwrites: bool,
    ) -> Result<()> {
        let (to, files) = self.objects_of(source, to)?;
        let remote = &self.remote(to.to_string())?;
        let mut export = Export {
            remote,
            to,
            files,
            uploads: BTreeMap::new(),
            jobs: Vec::new(),
            can_resume: false,
            can_verify: true,
        };
        let result = export
            .begin(self, overwrites)
            .and_then(|is_resumed| export.send(self, is_resumed && !overwrites));
        let Export { to, uploads, jobs, can_resume, .. } = export;
        if matches!(&result, Err(Error::Cluster(it)) if [ErrorKind::Unreachable, ErrorKind::NotEnded].contains(&it.kind()))
        {
            return result;
        }
        let is_cancelled = |job: &Job| job.status().is_ok_and(|it| it.state == JobState::Cancelled);
        if result.is_err()
            && can_resume
            && !self.has_stale_upload
            && !jobs.last().is_some_and(is_cancelled)
        {
            let parts =
                if uploads.is_empty() { "" } else { "; until then, its multipart uploads remain" };
            self.watcher.note(
                Code::Continues,
                format!("the same command goes on with this export{parts}").into(),
            );
            return result.map_err(|error| error.at(to));
        }
        if result.is_err() && !uploads.is_empty() {
            let abort = Order::Abort(to.clone(), uploads.into_values().collect());
            if self.ask::<Vec<()>>(remote, &abort).is_err() {
                self.watcher.note(
                    Code::Leftovers,
                    format!("unfinished multipart uploads remain in {to}").into(),
                );
            }
        }
        // The next export must not take these results.
        let forgotten = jobs.iter().try_for_each(|job| job.forget().map(drop));
        result.map_err(|error| error.at(to)).and(forgotten.map_err(Error::from))
    }

    /// Returns the exact destination, and the files by their keys.
    fn objects_of(
        &mut self,
        source: &Source,
        to: &S3Location,
    ) -> Result<(S3Location, BTreeMap<String, StoredFile>)> {
        let (found, notes) = self.cluster.resolve_any(source, |job, path| {
            // The task needs the user's key, which reaches only workers that get the user's secrets.
            match self.remote(to.to_string())?.secret {
                Some(_) => {
                    let remote = self.remote(source.to_string())?;
                    self.ask(&remote, &Order::Gather(job, path.into()))
                }
                None => gather(&self.client, job, path),
            }
        })?;
        notes.iter().for_each(|it| self.watcher.note(Code::Incomplete, it.into()));
        let mut files = BTreeMap::new();
        let mut skipped = Vec::new();
        let to = match found {
            Resolved::Link(_) => fail!("{source} is a symbolic link: name its target"),
            Resolved::Folder(folder) => {
                self.walk(&folder, to, &mut files, &mut skipped)?;
                to.join("")
            }
            Resolved::File { file, .. } => {
                let to = match to.is_prefix() {
                    true => below(to, source.file_name().as_encoded_bytes())?,
                    false => to.clone(),
                };
                files.insert(to.key.clone(), (file, self.client.file_length(file)?));
                to
            }
        };
        if !skipped.is_empty() {
            let names = node::text::first_few(skipped);
            self.watcher.note(
                Code::TransferLeftOut,
                format!("S3 has no links and no empty folders; left out: {names}").into(),
            );
        }
        if files.is_empty() {
            fail!("{source} has no file");
        }
        Ok((to, files))
    }

    fn walk(
        &self,
        folder: &Folder,
        at: &S3Location,
        files: &mut BTreeMap<String, StoredFile>,
        skipped: &mut Vec<String>,
    ) -> Result<()> {
        for entry in folder.entries() {
            if files.len() + skipped.len() >= OBJECTS {
                fail!("an export has at most {OBJECTS} files: export the folders one by one");
            }
            let inner = below(at, &entry.name)?;
            match &entry.node {
                &Node::File { file, length } => drop(files.insert(inner.key, (file, length))),
                Node::Tree { tree, .. } => {
                    self.walk(&self.client.read_tree(*tree)?, &inner, files, skipped)?
                }
                Node::Folder(it) if !it.entries().is_empty() => {
                    self.walk(it, &inner, files, skipped)?
                }
                Node::Folder(_) | Node::Link { .. } => skipped.push(inner.key),
            }
        }
        Ok(())
    }
}

/// Stores the outputs of a job as files. The small ones lie in segments, and pass through this process.
/// Also returns a remark if a stream lacks its middle.
pub fn gather(client: &Client, job: JobId, path: &[u8]) -> Result<(Pointer, Option<String>)> {
    let mut cut = CutStreams::default();
    let (pointer, _) = client.put_results_with(&client.whole_of_original(job)?, path, &mut cut)?;
    Ok((pointer, cut.note()))
}

fn below(folder: &S3Location, name: &[u8]) -> Result<S3Location> {
    let Ok(inner) = str::from_utf8(name).map(|it| folder.join(it)) else {
        fail!("the name {} is not UTF-8, which a key must be: rename it", shown(name));
    };
    check_key(&inner.key).map(|()| inner)
}

impl Export<'_> {
    /// Runs a step whose tasks answer with texts, and returns those.
    fn run(
        &mut self,
        transfers: &mut Transfers<'_>,
        step: Step<'_>,
        work: &[Work],
    ) -> Result<Vec<String>> {
        let mut started = transfers.start(step, |at| Ok(work[at].clone()))?;
        self.jobs.extend(started.jobs.iter().cloned());
        let mut texts = Vec::new();
        for outputs in transfers.finish(&mut started)? {
            if let Some(note) = outputs.note(&transfers.client)? {
                transfers.watcher.note(Code::RemoteServer, note.into());
                self.can_verify = false;
            }
            texts.extend(outputs.answer::<Vec<String>>(&transfers.client)?);
        }
        Ok(texts)
    }

    /// Returns true if an earlier command has begun this export.
    fn begin(&mut self, transfers: &mut Transfers<'_>, overwrites: bool) -> Result<bool> {
        let large = self.files.iter().filter(|(_, (_, length))| *length > PIECE_BYTES);
        let uploads: Vec<_> = large
            .map(|(key, (file, _))| Upload {
                key: key.clone(),
                file: file.to_string(),
                ..Upload::default()
            })
            .collect();
        let key = Some(postcard::to_stdvec(&(&self.to, &self.files))?);
        let order = Order::Begin { to: self.to.clone(), overwrites, uploads: uploads.clone() };
        let step = Step { key, ..Step::single(self.remote, "prepare") };
        let is_resumed = transfers.stored(Step { key: step.key.clone(), ..step })?.is_some();
        let begun = uploads.into_iter().zip(self.run(transfers, step, &[(order, Vec::new())])?);
        self.uploads = begun.map(|(it, id)| (it.key.clone(), Upload { id, ..it })).collect();
        (self.can_resume, transfers.is_server_known) = (self.can_verify, true);
        Ok(is_resumed)
    }

    fn send(&mut self, transfers: &mut Transfers<'_>, checks_again: bool) -> Result<()> {
        let mut parts = Vec::new();
        for (key, &(file, length)) in &self.files {
            let block_count = length.div_ceil(PARTS).max(PIECE_BYTES).div_ceil(BLOCK_BYTES as u64);
            let pieces = transfers.client.split_file((file, length), block_count as usize)?;
            let part = |at| Part {
                key: key.clone(),
                of: self.uploads.get(key).map(|it| (it.id.clone(), at)),
            };
            parts.extend((0..).map(part).zip(pieces));
        }
        let work_of = |batch: &[(Part, StoredFile)]| {
            let (parts, files) = batch.iter().cloned().unzip();
            (Order::Send(self.to.clone(), parts), files)
        };
        let tasks = batches(&parts, |it| it.1.1);
        let work: Vec<Work> = tasks.iter().copied().map(work_of).collect();
        let step = Step {
            // Only a listing shows that the objects of an earlier command are still there.
            key: if self.can_verify {
                self.jobs.last().map(|begun| begun.id().as_bytes().to_vec())
            } else {
                None
            },
            task_count: work.len(),
            total_bytes: self.files.values().map(|it| it.1).sum(),
            ..Step::single(self.remote, "export")
        };
        if checks_again {
            let undone = transfers.undone(Step { key: step.key.clone(), ..step })?;
            let keys = undone.iter().flat_map(|at| tasks[*at]).map(|it| &it.0.key);
            self.refuse_others(transfers, &keys.chain(self.uploads.keys()).collect())?;
        }
        let mut tags = BTreeMap::new();
        for ((part, _), tag) in parts.into_iter().zip(self.run(transfers, step, &work)?) {
            match self.uploads.get_mut(&part.key) {
                Some(upload) => upload.part_tags.push(tag),
                None => drop(tags.insert(part.key, tag)),
            }
        }
        if !self.uploads.is_empty() {
            let order = Order::Complete(self.to.clone(), self.uploads.values().cloned().collect());
            tags.extend(
                self.uploads.keys().cloned().zip(transfers.ask::<Vec<_>>(self.remote, &order)?),
            );
        }
        if self.can_verify { self.verify(transfers, &tags) } else { Ok(()) }
    }

    /// Fails if one of the keys has an object with other content. A failed task leaves equal ones.
    fn refuse_others(&self, transfers: &mut Transfers<'_>, keys: &BTreeSet<&String>) -> Result<()> {
        let place = Location::S3(self.to.clone());
        let mut listing: Listing = transfers.ask(self.remote, &Order::List(place.clone()))?;
        listing.objects.retain(|it| {
            keys.contains(&it.key) && (it.length, self.files[&it.key].1) != (Some(0), 0)
        });
        let found = transfers.fetch(self.remote, &[(&place, &listing.objects, listing.has_ranges)]);
        let found = found.map_err(|it| {
            it.at("cannot compare the existing objects, which --overwrite would replace")
        })?;
        match listing
            .objects
            .iter()
            .zip(found)
            .find(|(it, file)| file.as_ref() != self.files.get(&it.key))
        {
            Some((it, _)) => {
                let text = sentence!(
                    [overwrite],
                    "{} exists already: choose another place, or add {overwrite}",
                    it.key
                );
                Err(crate::Error::failed(text).into())
            }
            None => Ok(()),
        }
    }

    /// Finds objects that were removed or replaced while the export was interrupted.
    fn verify(
        &mut self,
        transfers: &mut Transfers<'_>,
        tags: &BTreeMap<String, String>,
    ) -> Result<()> {
        let listing: Listing =
            transfers.ask(self.remote, &Order::List(Location::S3(self.to.clone())))?;
        self.can_resume = false;
        for it in listing.objects {
            let has_length = self.files.get(&it.key).map(|it| it.1) == it.length;
            if has_length && (it.tag.is_none() || it.tag == tags.get(&it.key).map(|it| quoted(it)))
            {
                self.files.remove(&it.key);
            }
        }
        if let Some(key) = self.files.keys().next() {
            let text = sentence!(
                [overwrite],
                "{key} was changed or removed during the export: run it again with {overwrite}"
            );
            return Err(crate::Error::failed(text).into());
        }
        Ok(())
    }
}
