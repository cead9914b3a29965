//! Turns a container image into a stored tree.
//!
//! `manifest.rs` finds the layers, in a registry or an `archive.rs`. A task unpacks each, and the client
//! applies them with `stack.rs`. `sif.rs` unpacks Apptainer's files.

mod archive;
pub mod compression;
pub mod manifest;
pub mod reference;
mod sif;
mod stack;

use std::path::Path;

use client::{Code, FolderOptions, Links};
use proto::description::VARIABLES_FILE;
use proto::name::Pointer;

use self::archive::Archive;
use self::reference::Reference;
use self::stack::Stack;
use crate::remote::error::{Error, Result, fail};
use crate::remote::jobs::{Remote, Step, Transfers, Work};
use crate::remote::order::{Identity, Image, Layer, Order};
use crate::remote::origin::ImageSource;
use crate::remote::outline::Outline;

impl Transfers<'_> {
    pub(crate) fn import_image(&mut self, source: &ImageSource) -> Result<Pointer> {
        let path = match source {
            ImageSource::Local(path) => path,
            ImageSource::Registry(text) => {
                let remote = self.remote(Reference::parse(text)?.to_string())?;
                let image = self.resolve(&remote, text)?;
                self.is_server_known = true;
                let work =
                    |it: &Layer| Ok((Order::Unpack(Some(text.clone()), it.clone()), Vec::new()));
                return self.stack(&remote, &image, work);
            }
        };
        if path.join("oci-layout").exists() {
            fail!("this folder holds layers, not their files: pack its content with tar");
        } else if path.is_dir() {
            return self.put_software(path);
        }
        let remote = self.remote(path.display().to_string())?;
        let processor: String = self.ask(&remote, &Order::NameProcessor)?;
        if let Some(folder) = sif::unpack(path, &processor)? {
            return self.put_software(&folder.path().join(sif::ROOT));
        }
        let archive = Archive::open(path)?;
        let client = self.cluster.client();
        let work =
            |it: &Layer| Ok((Order::Unpack(None, it.clone()), vec![archive.store(it, client)?]));
        self.stack(&remote, &archive.image(&processor)?, work)
    }

    /// Finds the layers of an image. A known digest costs no pull.
    fn resolve(&mut self, remote: &Remote, text: &str) -> Result<Image> {
        let reference = Reference::parse(text)?;
        let (digest, processor) = match reference.digest.clone() {
            Some(digest) => (Some(digest), self.ask(remote, &Order::NameProcessor)?),
            None => {
                let identity: Identity = self.ask(remote, &Order::Identify(text.into()))?;
                identity.map_err(Error::Failed)?
            }
        };
        let Some(digest) = digest else { return self.ask(remote, &Order::Resolve(text.into())) };
        let pinned = format!("{reference}@{digest}");
        let step = Step {
            key: Some(format!("{pinned} {processor}").into()),
            ..Step::single(remote, "resolve")
        };
        let mut started = self.start(step, |_| Ok((Order::Resolve(pinned.clone()), Vec::new())))?;
        self.finish(&mut started)?[0].answer(&self.client)
    }

    /// Stores a folder with its links, and with the times that Python's compiled files depend on.
    pub(crate) fn put_software(&mut self, folder: &Path) -> Result<Pointer> {
        let mut options = FolderOptions::default();
        (options.keeps_times, options.links) = (true, Links::Keep);
        let mut report = |it: client::TreeProgress| self.watcher.advance("store", &|| it.bytes, 0);
        Ok(self.client.put_tree_with(folder, &options, &mut report)?.0.pointer)
    }

    fn stack(
        &mut self,
        remote: &Remote,
        image: &Image,
        work: impl Fn(&Layer) -> Result<Work>,
    ) -> Result<Pointer> {
        let mut all = Vec::new();
        for layer in &image.layers {
            let key = Some(layer.content.to_string().into_bytes());
            let step = Step { key, total_bytes: layer.length, ..Step::single(remote, "pull") };
            all.push(self.start(step, |_| work(layer))?);
        }
        let mut stack = Stack::default();
        for mut started in all {
            let outputs = &self.finish(&mut started)?[0];
            stack.apply(outputs.answer(&self.client)?, |at| outputs.file(at))?;
        }
        if !stack.dropped.is_empty() {
            let names = node::text::first_few(stack.dropped);
            self.watcher.note(
                Code::TransferLeftOut,
                format!("devices and pipes of the image are left out: {names}").into(),
            );
        }
        let variables = image.variables.join("\0");
        let file = (self.client.put_bytes(variables.as_bytes())?, variables.len() as u64);
        stack.root.entries.insert(VARIABLES_FILE.into(), Outline::file(file));
        Ok(self.client.put_folder(&stack.root.into_folder()?)?)
    }
}
