//! Stores, fetches and lists files and folders. See `outputs.rs` for those of jobs.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use client::logic::transfer::{PutReport, TransferError};
use client::{Client, ClientError, Code, FolderOptions, Links, Notes, Resolved};
use node::display::format_bytes;
use proto::name::Pointer;
use uuid::Uuid;

use super::cluster::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::front_end::FrontEnd;
use crate::remote::{S3Location, Transfers, Watcher};
use crate::requests::source::{Root, Source};
use crate::requests::transfer::{Stored, Transferred, Upload};
use crate::view::Entry;

/// # Files
impl Cluster {
    /// Stores a local file or folder under a name.
    pub fn put(&self, path: impl AsRef<Path>, name: &str) -> Result<Stored> {
        self.upload(Upload::new(path.as_ref()).name(name), |_| {})
    }

    /// Stores bytes as a file under a name.
    pub fn put_bytes(&self, content: impl Into<Vec<u8>>, name: &str) -> Result<Stored> {
        check_name(name)?;
        let content = content.into();
        let length = content.len() as u64;
        let (file, begun) = self.client().begin_put_bytes(content)?;
        let report = begun.wait()??;
        self.client().set_name(name, Pointer { is_tree: false, file, length }, report.stamp)?;
        Ok(Stored { file: file.to_uuid(), notes: Vec::new() })
    }

    /// Stores a local file or folder with further settings, and reports the progress.
    pub fn upload(&self, upload: &Upload, mut progress: impl FnMut(Transferred)) -> Result<Stored> {
        let Upload { path, name, replica_count, .. } = upload;
        let mut notes = Notes::default();
        if let Some(file) = self.import(upload, &mut notes)? {
            return Ok(Stored { file, notes: notes.texts().to_vec() });
        }
        let metadata = std::fs::metadata(path)
            .map_err(|error| Error::invalid(format!("look at {}: {error}", path.display())))?;
        if metadata.file_type().is_fifo() {
            return Err(Error::invalid(format!("{} is a pipe", path.display()))
                .with_hint("an upload reads twice, so write the data to a file first"));
        }
        let client = self.client().with_replicas(*replica_count);
        let (client::Stored { pointer, report }, notes) = if metadata.is_dir() {
            let mut options = FolderOptions::default();
            options.keeps_times = upload.keeps_times;
            options.links = if upload.keeps_links { Links::Keep } else { Links::FollowOutside };
            client.put_tree_with(path, &options, &mut |it| progress(Transferred::of_folder(it)))?
        } else {
            (client.put_file_with(path, &mut |it| progress(Transferred::of_file(it)))?, Vec::new())
        };
        if let Some(name) = name {
            client.set_name_as(name, pointer, (metadata.mode() & 0o777) as u16, report.stamp)?;
        } else {
            client.spare_unnamed(report.stamp)?;
        }
        let mut notes = Vec::from_iter(notes.into_iter().map(|note| note.text));
        notes.extend(already_stored(&report));
        notes.extend(client::too_few_nodes(*replica_count, report.replica_count));
        Ok(Stored { file: pointer.file.to_uuid(), notes })
    }

    /// Carries out an upload if it is an import. Returns the UUID of the stored file or folder.
    #[doc(hidden)]
    pub fn import(&self, upload: &Upload, watcher: &mut dyn Watcher) -> Result<Option<Uuid>> {
        let name = upload.name.as_deref();
        name.map(check_name).transpose()?;
        let Some(import) = upload.import()? else { return Ok(None) };
        let mut transfers = Transfers::new(self, self.client(), upload.replica_count, watcher);
        Ok(Some(transfers.import(&import, name)?.file.to_uuid()))
    }

    /// Writes a stored file or folder, or the outputs of a job, to S3. Returns remarks for people.
    pub fn export(&self, source: &Source, url: &str, overwrites: bool) -> Result<Vec<String>> {
        let mut notes = Notes::default();
        let exported = self.export_watched(source, url, overwrites, &mut notes);
        exported.map_err(|it| it.spelled(FrontEnd::Rust)).map(|()| notes.texts().to_vec())
    }

    #[doc(hidden)]
    pub fn export_watched(
        &self,
        source: &Source,
        url: &str,
        overwrites: bool,
        watcher: &mut dyn Watcher,
    ) -> Result<()> {
        Ok(Transfers::new(self, self.client(), 0, watcher).export(
            source,
            &S3Location::parse(url)?,
            overwrites,
        )?)
    }

    /// Fetches a file or folder to a local path. Returns remarks for people.
    pub fn get(&self, source: &Source, to: impl AsRef<Path>) -> Result<Vec<String>> {
        self.download(source, to.as_ref(), |_| {})
    }

    /// Works like [`Cluster::get`], and reports the progress.
    pub fn download(
        &self,
        source: &Source,
        to: &Path,
        progress: impl FnMut(Transferred),
    ) -> Result<Vec<String>> {
        self.download_with_kinds(source, to, progress).map(|notes| notes.texts().to_vec())
    }

    /// Fetches as `remuda get` does: into `to` if that is a folder, and by default into the current one.
    #[doc(hidden)]
    pub fn fetch(
        &self,
        source: &Source,
        to: Option<&Path>,
        progress: impl FnMut(Transferred),
        note: &mut dyn FnMut(Code, &str),
    ) -> Result<()> {
        let folder = to.filter(|it| it.is_dir());
        let target = match to {
            Some(path) if folder.is_none() => path.to_owned(),
            _ => folder.unwrap_or(Path::new("")).join(source.file_name()),
        };
        let parent = target.parent().filter(|it| !it.as_os_str().is_empty());
        for path in client::remove_leftovers(parent.unwrap_or(Path::new("."))) {
            let path = path.display();
            note(
                Code::Leftovers,
                &format!("removed {path}, the leftover of a download that was killed"),
            );
        }
        let notes = self.download_with_kinds(source, &target, progress)?;
        notes.coded().for_each(|(code, text)| note(code, text));
        if target.is_dir()
            && let Some(folder) = folder
        {
            let folder = folder.display();
            let target = target.display();
            note(Code::TransferProgress, &format!("{folder} exists, so the files are in {target}"));
        }
        Ok(())
    }

    fn download_with_kinds(
        &self,
        source: &Source,
        to: &Path,
        mut progress: impl FnMut(Transferred),
    ) -> Result<Notes> {
        // `x/` and `x/.` mean `x`.
        let to: PathBuf = to.components().collect();
        if let Some(folder) = to.parent().filter(|it| !it.as_os_str().is_empty() && !it.is_dir()) {
            return Err(Error::invalid(format!("folder {} does not exist", folder.display())));
        }
        if is_stream(&to) {
            let opened = std::fs::File::options().append(true).open(&to);
            let mut stream =
                opened.map_err(|error| Error::cannot(format!("open {}", to.display()), &error))?;
            let mut notes = Notes::default();
            notes.push(Code::Incomplete, self.read_into(source, &mut stream)?);
            return Ok(notes);
        }
        if let Root::Job(job) = &source.root {
            return self.job(job)?.download(&source.path, &to, &mut progress);
        }
        let client = self.with_umask();
        match self.resolve(source)? {
            Resolved::File { file, mode, .. } => {
                let mode = match &source.root {
                    Root::Name(name) if mode.is_none() => client.mode_of(&client.name(name)?)?,
                    _ => mode,
                };
                let mut report = |it| progress(Transferred::of_file(it));
                client.get_file_as(file, mode.unwrap_or(0o666), &to, &mut report)?;
            }
            Resolved::Folder(folder) => {
                refuse_used(&to)?;
                client.get_folder(&folder, &to, &mut |it| progress(Transferred::of_folder(it)))?;
            }
            Resolved::Link(target) => return Err(is_link(&target)),
        }
        Ok(Notes::default())
    }

    /// Reads a file into memory.
    pub fn read(&self, source: &Source) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        match self.read_into(source, &mut content)?.pop() {
            None => Ok(content),
            Some(cut) => Err(Error::new(ErrorKind::Other, cut)),
        }
    }

    /// Lists the entries of a folder, or describes a single file.
    pub fn list(&self, source: &Source) -> Result<Vec<Entry>> {
        if let Root::Job(job) = &source.root {
            return self.job(job)?.list(&source.path);
        }
        Ok(Entry::of_resolved(&source.file_name(), &self.resolve(source)?))
    }

    /// Lets all members of a closed cluster read a name, whatever it points to, until it is removed.
    pub fn share(&self, name: &str) -> Result<()> {
        Ok(self.client().share_name(name)?)
    }

    /// Removes a name. Its data is deleted later, unless something else uses it.
    pub fn remove_name(&self, name: &str) -> Result<()> {
        Ok(self.client().remove_name(name)?)
    }

    pub(crate) fn resolve(&self, source: &Source) -> Result<Resolved> {
        let client = self.client();
        let path = source.rooted_path();
        Ok(match &source.root {
            Root::File(file) => client.resolve_file(*file, &path).map_err(|error| match error {
                ClientError::Transfer(TransferError::NotFound { .. }) => {
                    Error::new(ErrorKind::NotFound, error.to_string())
                }
                other => other.into(),
            })?,
            Root::Name(name) | Root::Job(name) => {
                client.resolve(client.name(name)?.pointer, &path)?
            }
        })
    }

    /// Returns a client whose downloads obey the umask, as those of `tar` do.
    pub(crate) fn with_umask(&self) -> Client {
        let mut client = self.client().with_replicas(0);
        client.obey_umask();
        client
    }
}

pub(super) fn check_name(name: &str) -> Result<()> {
    proto::name::key(name).map(drop).map_err(|error| Error::invalid(error.to_string()))
}

/// Returns true for a device, a pipe, and a link such as `/dev/stdout`. A download must not replace these.
fn is_stream(path: &Path) -> bool {
    let Ok(metadata) = path.symlink_metadata() else { return false };
    if metadata.is_symlink() {
        let folder = path.with_file_name(".").canonicalize().unwrap_or_default();
        return folder == Path::new("/dev") || folder.starts_with("/proc");
    }
    !metadata.is_file() && !metadata.is_dir()
}

/// Fails if the target path of a folder already exists.
pub(super) fn refuse_used(to: &Path) -> Result<()> {
    if to.symlink_metadata().is_err() {
        return Ok(());
    }
    Err(Error::invalid(format!("{} exists already", to.display()))
        .with_hint("name a new folder: remuda get SOURCE TO"))
}

/// Returns the error for a symbolic link in place of a file.
pub(super) fn is_link(target: &[u8]) -> Error {
    let target = String::from_utf8_lossy(target);
    let text =
        format!("this is a symbolic link to {target:?}; links in stored folders are not followed");
    Error::invalid(text).with_hint("use the path of the link's target, or get the whole folder")
}

fn already_stored(report: &PutReport) -> Option<String> {
    let PutReport { block_count, block_bytes, present_count, present_bytes, .. } = *report;
    let present = format_bytes(present_bytes);
    let all = format_bytes(block_bytes);
    (present_count > 0).then(|| {
        format!("{present_count} of {block_count} blocks ({present} of {all}) were already stored")
    })
}
