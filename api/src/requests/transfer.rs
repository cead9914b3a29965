//! The settings, progress and result of storing files.

use std::path::PathBuf;

use uuid::Uuid;

use crate::error::{Error, Result};
use crate::remote::{ImageSource, Import, Location};
use crate::requests::source::Source;

/// A local file or folder to store, or a URL to import, with its settings. See
/// [`Cluster::upload`](crate::Cluster::upload).
#[derive(Clone, Debug)]
pub struct Upload {
    pub(crate) path: PathBuf,
    pub(crate) name: Option<String>,
    pub(crate) replica_count: u8,
    pub(crate) keeps_times: bool,
    pub(crate) keeps_links: bool,
    content: Content,
}

#[derive(Clone, Copy, Debug)]
enum Content {
    Data,
    Image,
    Conda,
}

impl Upload {
    /// Selects a file, a folder, or an `s3://` or `https://` URL. Without a name, it may be deleted
    /// after an hour unless a job uses it.
    pub fn new(path: impl Into<PathBuf>) -> Upload {
        Upload {
            path: path.into(),
            name: None,
            replica_count: 0,
            keeps_times: false,
            keeps_links: false,
            content: Content::Data,
        }
    }

    /// Selects a container image: `docker://NAME`, an archive, a `.sif` or a folder.
    pub fn image(source: impl Into<PathBuf>) -> Upload {
        Upload { content: Content::Image, ..Upload::new(source) }
    }

    /// Selects the conda environment that a file describes. It is built on this machine.
    pub fn conda(file: impl Into<PathBuf>) -> Upload {
        Upload { content: Content::Conda, ..Upload::new(file) }
    }

    /// Returns false for plain local files, and fails for a wrong URL.
    #[doc(hidden)]
    pub fn is_import(&self) -> Result<bool> {
        Ok(self.import()?.is_some())
    }

    pub(crate) fn import(&self) -> Result<Option<Import>> {
        let is_url = node::text::is_url(self.path.as_os_str().as_encoded_bytes());
        let not_text = || Error::invalid(format!("{:?} is not UTF-8", self.path));
        Ok(Some(match self.content {
            Content::Image => Import::Image(ImageSource::parse(&self.path)?),
            Content::Conda => Import::Conda(self.path.clone()),
            Content::Data if is_url => {
                Import::Data(Location::parse(self.path.to_str().ok_or_else(not_text)?)?)
            }
            Content::Data => return Ok(None),
        }))
    }

    /// Points a name at the data, which keeps it stored. The name's earlier target is replaced.
    pub fn name(&mut self, name: impl Into<String>) -> &mut Upload {
        self.name = Some(name.into());
        self
    }

    /// Sets the number of storage nodes that keep a copy. 0 means the cluster's default.
    pub fn replicas(&mut self, count: u8) -> &mut Upload {
        self.replica_count = count;
        self
    }

    /// Keeps the modification times in a folder. Without them, equal folders are stored once.
    pub fn keep_times(&mut self, keeps: bool) -> &mut Upload {
        self.keeps_times = keeps;
        self
    }

    /// Keeps links that lead out of a folder, instead of storing their targets.
    pub fn keep_links(&mut self, keeps: bool) -> &mut Upload {
        self.keeps_links = keeps;
        self
    }
}

/// A file or folder that is durable on all its storage nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// Its UUID, which follows from its content.
    pub file: Uuid,
    /// Remarks for people, such as entries that were left out.
    pub notes: Vec<String>,
}

impl Stored {
    /// Returns its address.
    #[must_use]
    pub fn source(&self) -> Source {
        Source::file(self.file)
    }
}

/// The progress of an upload or download.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transferred {
    /// The number of finished files of a folder.
    pub files: u64,
    /// The number of bytes so far.
    pub bytes: u64,
    /// The size of a single file, or `None` for a folder.
    pub total_bytes: Option<u64>,
}

impl Transferred {
    pub(crate) fn of_file(so_far: client::FileProgress) -> Transferred {
        Transferred { files: 0, bytes: so_far.done, total_bytes: Some(so_far.whole) }
    }

    pub(crate) fn of_folder(so_far: client::TreeProgress) -> Transferred {
        Transferred { files: so_far.files, bytes: so_far.bytes, total_bytes: None }
    }
}
