//! Reads an image from the archive of `docker save`, or from an OCI archive.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use client::{Client, FileWriter, StoredFile};
use proto::limits::BLOCK_BYTES;
use serde::Deserialize;

use super::compression;
use super::manifest::{self, DOCUMENT_BYTES, ENTRIES, LAYER_BYTES};
use crate::remote::error::{Error, Result, fail};
use crate::remote::order::{Image, Layer};

const OTHER: &str = "this is neither a .sif nor a whole archive of `docker save` or `skopeo copy`";

pub(super) struct Archive {
    file: File,
    /// The place of each file.
    files: BTreeMap<String, Range<u64>>,
    /// The target of each link. Docker saves a repeated layer as one.
    links: BTreeMap<String, String>,
}

/// An entry of Docker's `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    layers: Vec<String>,
}

impl Archive {
    pub(super) fn open(path: &Path) -> Result<Archive> {
        let mut file = File::open(path)?;
        if let (content, true) = compression::open(File::open(path)?)? {
            file = tempfile::tempfile()?;
            if io::copy(&mut content.take(LAYER_BYTES + 1), &mut file)? > LAYER_BYTES {
                fail!("the archive has more than 128 GiB");
            }
            file.rewind()?;
        }
        let mut files = BTreeMap::new();
        let mut links = BTreeMap::new();
        let length = file.metadata()?.len();
        let text =
            |path: &[u8]| String::from_utf8_lossy(path).trim_start_matches(['.', '/']).to_owned();
        for entry in tar::Archive::new(&file).entries_with_seek()?.take(ENTRIES) {
            let Ok(entry) = entry else { fail!("{OTHER}") };
            let name = text(&entry.path_bytes());
            let start = entry.raw_file_position();
            match entry.link_name_bytes() {
                Some(target) => drop(links.insert(name, text(&target))),
                None if entry.size() > length.saturating_sub(start) => fail!("{OTHER}"),
                None => drop(files.insert(name, start..start + entry.size())),
            }
        }
        Ok(Archive { file, files, links })
    }

    pub(super) fn image(&self, processor: &str) -> Result<Image> {
        if self.files.contains_key("manifest.json") {
            let all: Vec<Saved> = manifest::parse(&self.read("manifest.json")?)?;
            let [saved] = &all[..] else {
                fail!("it holds {} images: save one by itself", all.len())
            };
            let blob = |name: &String| self.find(name).map(|it| (name.clone(), it.end - it.start));
            let blobs = saved.layers.iter().map(blob).collect::<Result<_>>()?;
            return manifest::configure(&self.read(&saved.config)?, blobs, processor);
        }
        manifest::resolve(&self.read("index.json")?, processor, |_, it| self.read(&it.to_string()))
    }

    /// Stores a layer as it is.
    pub(super) fn store(&self, layer: &Layer, client: &Client) -> Result<StoredFile> {
        let place = self.find(&layer.blob)?;
        let mut writer = FileWriter::default();
        for start in place.clone().step_by(BLOCK_BYTES) {
            writer.write(client, &self.bytes(start..place.end, BLOCK_BYTES as u64)?)?;
        }
        Ok(writer.finish(client).map(|it| (it.file, it.length))?)
    }

    /// Finds a file by its path or its digest.
    fn find(&self, name: &str) -> Result<Range<u64>> {
        let name = self.links.get(name).map_or(name, String::as_str);
        let found =
            self.files.get(name).or(self.files.get(&name.replace("sha256:", "blobs/sha256/")));
        found.cloned().ok_or_else(|| Error::Failed(format!("{OTHER}: it lacks {name:?}")))
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        self.bytes(self.find(name)?, DOCUMENT_BYTES)
    }

    fn bytes(&self, place: Range<u64>, most: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; most.min(place.end - place.start) as usize];
        self.file.read_exact_at(&mut bytes, place.start)?;
        Ok(bytes)
    }
}
