//! Brings objects and web files into the cluster. Their content does not pass through the client.

use std::collections::{BTreeMap, BTreeSet};

use client::{Code, StoredFile};
use proto::limits::FILE_BYTES;
use proto::name::Pointer;
use proto::tree::Node;

use crate::remote::credentials;
use crate::remote::error::{Result, fail};
use crate::remote::jobs::{Remote, Step, Transfers};
use crate::remote::location::{Location, S3Location};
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
        listing
            .note
            .iter()
            .for_each(|it| self.watcher.note(Code::RemoteServer, format!("{from}: {it}").into()));
        self.is_server_known = true;
        check(from, &mut listing)?;
        let mut files =
            self.fetch(&remote, &[(from, &listing.objects, listing.has_ranges)])?.into_iter();
        match node_of(&listing, &mut files)? {
            Node::Folder(folder) => Ok(self.client.put_folder(&folder)?),
            Node::File { file, length } => Ok(Pointer { is_tree: false, file, length }),
            _ => fail!("{CHANGED}"),
        }
    }

    /// Imports many URLs with two jobs for each server. `place` names the user of one, by its position.
    pub(crate) fn import_each(
        &mut self,
        urls: &[&Location],
        place: &dyn Fn(usize) -> String,
    ) -> Result<Vec<Node>> {
        let secrets = if urls.is_empty() { Vec::new() } else { self.client.secrets()? };
        let mut servers = BTreeMap::<_, BTreeMap<&Location, usize>>::new();
        for (at, url) in urls.iter().enumerate() {
            let text = url.to_string();
            let secret = credentials::choose(secrets.iter().map(|it| it.0.clone()), &text);
            let server = text.split_inclusive('/').take(3).collect::<String>();
            servers.entry((server, secret)).or_default().entry(url).or_insert(at);
        }
        let mut nodes = BTreeMap::new();
        for ((server, secret), urls) in servers {
            let remote = self.remote_with(server, secret)?;
            let listings = self.list_each(&remote, &urls, place)?;
            let root = S3Location::parse(&remote.url).map(Location::S3);
            let sources = urls.keys().zip(&listings).map(|(from, listing)| {
                (root.as_ref().unwrap_or(from), &listing.objects[..], listing.has_ranges)
            });
            let mut files = self.fetch(&remote, &Vec::from_iter(sources))?.into_iter();
            for ((from, at), listing) in urls.into_iter().zip(&listings) {
                nodes.insert(from, node_of(listing, &mut files).map_err(|it| it.at(place(at)))?);
            }
        }
        Ok(urls.iter().map(|url| nodes[url].clone()).collect())
    }

    fn list_each(
        &mut self,
        remote: &Remote,
        urls: &BTreeMap<&Location, usize>,
        place: &dyn Fn(usize) -> String,
    ) -> Result<Vec<Listing>> {
        let all = Vec::from_iter(urls.keys().map(|it| (*it).clone()));
        let orders =
            Vec::from_iter(batches(&all, |_| 0).into_iter().map(|it| Order::ListEach(it.to_vec())));
        let answers = self.ask_all::<Vec<Listing>>(remote, &orders).map_err(|error| {
            let text = error.to_string();
            match urls.iter().find(|it| text.starts_with(&format!("{}: ", it.0))) {
                Some((_, at)) => error.at(place(*at)),
                None => error,
            }
        })?;
        self.is_server_known = true;
        let mut listings = Vec::from_iter(answers.into_iter().flatten());
        let noted =
            urls.keys().zip(&listings).find_map(|(from, it)| Some((from, it.note.as_ref()?)));
        noted.inspect(|(from, note)| {
            self.watcher.note(Code::RemoteServer, format!("{from}: {note}").into())
        });
        for ((from, at), listing) in urls.iter().zip(&mut listings) {
            check(from, listing).map_err(|it| it.at(from).at(place(*at)))?;
        }
        Ok(listings)
    }

    /// Returns the file of each object, or `None` for the marker of an empty folder. Each source has true
    /// if its server sends ranges. Fetches only what no earlier import has.
    pub(crate) fn fetch(
        &mut self,
        remote: &Remote,
        sources: &[(&Location, &[Object], bool)],
    ) -> Result<Vec<Option<StoredFile>>> {
        let mut pieces = Vec::new();
        let mut counts = Vec::new();
        for (from, objects, has_ranges) in sources {
            for object in *objects {
                let before = pieces.len();
                pieces.extend(cut(object, *has_ranges).map(|piece| (*from, piece)));
                counts.push(pieces.len() - before);
            }
        }
        let mut files = self.earlier_pieces(remote, &pieces)?;
        let missing = pieces.iter().zip(&files).filter(|it| it.1.is_none()).map(|it| it.0);
        let mut fetched = self.fetch_pieces(remote, &Vec::from_iter(missing))?.into_iter();
        files.iter_mut().filter(|it| it.is_none()).for_each(|it| *it = fetched.next().flatten());
        let mut files = files.into_iter();
        let join = |count: usize| {
            let of_object = Vec::from_iter(files.by_ref().take(count));
            let of_object: Option<Vec<_>> = of_object.into_iter().collect();
            Ok(of_object.map(|it| self.client.join_files(&it)).transpose()?)
        };
        counts.into_iter().map(join).collect()
    }

    fn fetch_pieces(
        &mut self,
        remote: &Remote,
        pieces: &[&(&Location, Piece)],
    ) -> Result<Vec<Option<StoredFile>>> {
        let of_sources = pieces.chunk_by(|one, next| one.0 == next.0);
        let tasks =
            Vec::from_iter(of_sources.flat_map(|it| batches(it, |it| it.1.length().unwrap_or(0))));
        let order = |at: usize| {
            Order::Fetch(tasks[at][0].0.clone(), tasks[at].iter().map(|it| it.1.clone()).collect())
        };
        let has_version = |it: &Object| it.tag.is_some() || it.length == Some(0);
        let of_digest = if let [(from, _)] = pieces { key_of_digest(from) } else { None };
        let key = match pieces {
            [] => return Ok(Vec::new()),
            _ if of_digest.is_some() => of_digest,
            _ if !pieces.iter().all(|it| has_version(&it.1.object)) => None,
            _ => Some(postcard::to_stdvec(&Vec::from_iter((0..tasks.len()).map(order)))?),
        };
        let total_bytes = pieces.iter().filter_map(|it| it.1.length()).sum();
        let step = Step { remote, verb: "import", key, task_count: tasks.len(), total_bytes };
        let mut started = self.start(step, |at| Ok((order(at), Vec::new())))?;
        let outputs = self.finish(&mut started)?;
        let note = outputs.iter().find_map(|it| it.note(&self.client).transpose()).transpose()?;
        note.inspect(|it| {
            self.watcher.note(Code::RemoteServer, format!("{}: {it}", remote.url).into())
        });
        let files =
            tasks.iter().zip(&outputs).flat_map(|(task, it)| (0..task.len()).map(|at| it.file(at)));
        Ok(files.collect())
    }
}

/// Builds the file or the folder of a listing from the files of its objects.
fn node_of(
    listing: &Listing,
    files: &mut impl Iterator<Item = Option<StoredFile>>,
) -> Result<Node> {
    let Some(prefix) = &listing.prefix else {
        let Some(Some((file, length))) = files.next() else { fail!("{CHANGED}") };
        return Ok(Node::File { file, length });
    };
    let mut root = Outline::default();
    for (object, file) in listing.objects.iter().zip(files) {
        let entry = root.folder(&parts(&object.key.as_bytes()[prefix.len()..])?)?;
        *entry = file.map(Outline::file).unwrap_or_default();
    }
    Ok(Node::Folder(root.into_folder()?))
}

fn key_of_digest(from: &Location) -> Option<Vec<u8>> {
    let Location::Web { sha256: Some(digest), .. } = from else { return None };
    Some(format!("file {digest}").into())
}

/// Refuses objects that make no tree, and drops the markers of folders that have content.
fn check(from: &Location, Listing { objects, prefix, .. }: &mut Listing) -> Result<()> {
    if key_of_digest(from).is_some() {
        // Mirrors have equal bytes under their own ETags.
        objects.iter_mut().for_each(|it| it.tag = None);
    }
    if objects.is_empty() && from.to_string().contains(['*', '?', '[']) {
        fail!("there is no such object, and a key takes no wildcards: name the prefix before them");
    } else if objects.is_empty() {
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
