//! Brings objects and web files into the cluster. Their content does not pass through the client.

use std::collections::BTreeSet;

use client::StoredFile;
use proto::limits::FILE_BYTES;
use proto::name::Pointer;

use crate::remote::error::{Result, fail};
use crate::remote::jobs::{Remote, Step, Transfers};
use crate::remote::location::Location;
use crate::remote::order::{CHANGED, Listing, OBJECTS, Object, Order, Piece, batches, cut};
use crate::remote::origin::Import;
use crate::remote::outline::{Outline, parts};

impl Transfers<'_> {
    /// Stores data or software, and gives it a name once all of it is durable.
    pub(crate) fn import(&mut self, import: &Import, name: Option<&str>) -> Result<Pointer> {
        let imported = match import {
            Import::Data(location) => self.import_data(location),
            Import::Image(source) => self.import_image(source),
            Import::Conda(path) => self.import_conda(path),
        };
        let pointer = imported.map_err(|error| error.at(import))?;
        // The jobs that hold the blocks may be forgotten at any time.
        let round = self.client.ring()?.sweep_round;
        self.client.keep(&pointer.into())?;
        name.map(|name| self.client.set_name(name, pointer, round)).transpose()?;
        Ok(pointer)
    }

    fn import_data(&mut self, from: &Location) -> Result<Pointer> {
        let remote = self.remote(from.to_string())?;
        if let key @ Some(_) = key_of_digest(from)
            && let Some(outputs) = self.stored(Step { key, ..Step::single(&remote, "import") })?
            && let Some((file, length)) = outputs[0].file(0)
        {
            return Ok(Pointer { is_tree: false, file, length });
        }
        let mut listing: Listing = self.ask(&remote, &Order::List(from.clone()))?;
        listing.note.iter().for_each(|it| self.watcher.note(&format!("{from}: {it}")));
        self.is_server_known = true;
        if key_of_digest(from).is_some() {
            // Mirrors have equal bytes under their own ETags.
            listing.objects.iter_mut().for_each(|it| it.tag = None);
        } else if listing.objects.is_empty() && from.to_string().contains(['*', '?', '[']) {
            fail!(
                "there is no such object, and a key takes no wildcards: name the prefix before them"
            );
        }
        check(&mut listing)?;
        let files = self.fetch(&remote, from, &listing)?;
        let Some(prefix) = &listing.prefix else {
            let [Some((file, length))] = files[..] else { fail!("{CHANGED}") };
            return Ok(Pointer { is_tree: false, file, length });
        };
        let mut root = Outline::default();
        for (object, file) in listing.objects.iter().zip(files) {
            let entry = root.folder(&parts(&object.key.as_bytes()[prefix.len()..])?)?;
            *entry = file.map(Outline::file).unwrap_or_default();
        }
        Ok(self.client.put_folder(&root.into_folder()?)?)
    }

    /// Returns the file of each object, or `None` for the marker of an empty folder.
    pub(crate) fn fetch(
        &mut self,
        remote: &Remote,
        from: &Location,
        listing: &Listing,
    ) -> Result<Vec<Option<StoredFile>>> {
        let pieces: Vec<_> =
            listing.objects.iter().flat_map(|it| cut(it, listing.has_ranges)).collect();
        let tasks = batches(&pieces, |it| it.length().unwrap_or(0));
        let has_version = |it: &Object| it.tag.is_some() || it.length == Some(0);
        let key = postcard::to_stdvec(&(from, &tasks))?;
        let step = Step {
            remote,
            verb: "import",
            key: key_of_digest(from).or(listing.objects.iter().all(has_version).then_some(key)),
            task_count: tasks.len(),
            total_bytes: pieces.iter().filter_map(Piece::length).sum(),
        };
        let work = |at: usize| Ok((Order::Fetch(from.clone(), tasks[at].to_vec()), Vec::new()));
        let mut started = self.start(step, work)?;
        let outputs = self.finish(&mut started)?;
        let note = outputs.iter().find_map(|it| it.note(&self.client).transpose()).transpose()?;
        note.inspect(|it| self.watcher.note(&format!("{from}: {it}")));
        let mut stored =
            tasks.iter().zip(&outputs).flat_map(|(task, it)| (0..task.len()).map(|at| it.file(at)));
        let join = |of_object: &[Piece]| {
            let files: Option<Vec<_>> = stored.by_ref().take(of_object.len()).collect();
            Ok(files.map(|it| self.client.join_files(&it)).transpose()?)
        };
        pieces.chunk_by(|a, b| a.object.key == b.object.key).map(join).collect()
    }
}

fn key_of_digest(from: &Location) -> Option<Vec<u8>> {
    let Location::Web { sha256: Some(digest), .. } = from else { return None };
    Some(format!("file {digest}").into())
}

/// Refuses objects that make no tree, and drops the markers of folders that have content.
fn check(Listing { objects, prefix, .. }: &mut Listing) -> Result<()> {
    if objects.is_empty() {
        fail!("there is no such object, and none below it");
    } else if objects.len() > OBJECTS {
        fail!("it has more than {OBJECTS} objects: import its folders one by one");
    } else if let Some(it) = objects.iter().find(|it| it.length > Some(FILE_BYTES)) {
        fail!("{} has more than the {FILE_BYTES} bytes of a stored file", it.key);
    }
    let Some(prefix) = prefix else { return Ok(()) };
    let above =
        objects.iter().flat_map(|it| it.key.match_indices('/').map(|(at, _)| &it.key[..at]));
    let mut taken: BTreeSet<String> =
        BTreeSet::from_iter(above).into_iter().map(Into::into).collect();
    objects.retain(|it| it.length != Some(0) || !taken.contains(&it.key));
    for Object { key, .. } in objects {
        let Some(path) =
            key.strip_prefix(&**prefix).filter(|it| !it.is_empty() && taken.insert(key.clone()))
        else {
            fail!("the key {key:?} is both a file and a folder: import each by itself");
        };
        parts(path.as_bytes())?;
    }
    Ok(())
}
