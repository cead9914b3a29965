//! The things that can be imported.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::remote::error::{Error, Result};
use crate::remote::image::reference::Reference;
use crate::remote::location::Location;

/// Something that becomes a stored file or tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Import {
    Data(Location),
    Image(ImageSource),
    /// The file of a conda environment.
    Conda(PathBuf),
}

impl fmt::Display for Import {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Import::Data(location) => location.fmt(f),
            Import::Image(ImageSource::Registry(reference)) => reference.fmt(f),
            Import::Image(ImageSource::Local(path)) | Import::Conda(path) => path.display().fmt(f),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// `docker://NAME`.
    Registry(String),
    /// An archive, a `.sif` or a root folder.
    Local(PathBuf),
}

impl ImageSource {
    pub fn parse(given: &Path) -> Result<ImageSource> {
        match given.to_str().filter(|it| it.starts_with("docker://")) {
            Some(text) => Reference::parse(text).map(|_| ImageSource::Registry(text.into())),
            None if given.is_file() || given.is_dir() => Ok(ImageSource::Local(given.into())),
            None if node::text::is_url(given.as_os_str().as_encoded_bytes()) => Err(Error::Invalid(
                "the URL of an image begins with docker://; fetch a copy of an archive or a .sif, \
                 with `apptainer pull` or, from S3 and the web, `remuda get $(remuda put URL) PATH`".into(),
            )),
            None => Err(Error::Invalid(format!(
                "there is no file {}: an image is docker://NAME, an archive, a .sif, a folder or name:NAME",
                given.display()
            ))),
        }
    }
}
