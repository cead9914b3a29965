//! Reads and replaces the masters' state and key in the place of a backup.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use client::Client;
use master::backup_file::Backup;
use node::keys::{self, Credentials, KeyFile};
use proto::access::key_of;
use proto::ids::LogIndex;
use remuda::remote::error::{Error, Result};

use super::archive::Archive;
use super::place::Place;
use super::vault::{Files, Vault};

/// The name of the state's file in the folder of a backup.
const STATE_FILE: &str = "state";

const FILES: [&str; 2] = [STATE_FILE, keys::NODE_FILE];

/// A backup as its user names it.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// A folder, or `s3://BUCKET/PREFIX`.
    pub folder: &'a Path,
    /// The file with the key for S3.
    pub key: Option<&'a Path>,
}

impl Address<'_> {
    /// Opens the vault of a backup in S3, without reading its state.
    pub(super) fn vault(self) -> Result<Option<Vault>> {
        match (self.folder.to_str().filter(|text| text.contains("://")), self.key) {
            (None, None) => Ok(None),
            (None, Some(_)) => Err(Error::Invalid("--key is only for a backup in S3".into())),
            (Some(url), Some(key)) => Ok(Some(Vault::open(url, key)?)),
            (Some(_), None) => Err(Error::Invalid(
                "a backup holds all secrets, so in S3 it needs --key FILE".into(),
            )
            .hint("make a key once, and keep it elsewhere: openssl rand -base64 32 >FILE")),
        }
    }
}

/// The masters' state that a backup has written.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    pub byte_count: u64,
    pub index: LogIndex,
}

/// The masters' state in the place of a backup.
pub struct SavedState<'a> {
    pub(super) name: &'a Path,
    remote: Option<Remote>,
}

/// A backup in S3.
struct Remote {
    vault: Vault,
    /// Its decrypted [`FILES`].
    copy: tempfile::TempDir,
}

impl<'a> SavedState<'a> {
    pub fn open(address: Address<'a>) -> Result<SavedState<'a>> {
        let name = address.folder;
        let Some(vault) = address.vault()? else { return Ok(SavedState { name, remote: None }) };
        let failed = |error| Error::cannot("copy the backup to a temporary folder", &error);
        let folder = tempfile::tempdir().map_err(failed)?;
        for (name, bytes) in vault.read()?.iter().filter(|(name, _)| FILES.contains(&name.as_str()))
        {
            keys::write_private(&folder.path().join(name), bytes).map_err(failed)?;
        }
        Ok(SavedState { name, remote: Some(Remote { vault, copy: folder }) })
    }

    fn folder(&self) -> &Path {
        self.remote.as_ref().map_or(self.name, |remote| remote.copy.path())
    }

    pub(super) fn place(&self) -> Place<'_> {
        self.remote.as_ref().map_or(Place::Folder(self.name), |remote| Place::S3(&remote.vault))
    }

    /// Keys that may not list the place cannot have made a backup with files.
    #[must_use]
    pub fn has_files(&self) -> bool {
        Archive::exists(self.place()).unwrap_or(false)
    }

    /// Returns the state, and the key of a master if the backup has one.
    pub fn read(&self) -> Result<(Backup, Option<Credentials>)> {
        let unusable = |why: String| Error::Invalid(why).at(self.name.join(STATE_FILE).display());
        let bytes = std::fs::read(self.folder().join(STATE_FILE)).map_err(|error| {
            unusable(error.to_string())
                .hint("a backup writes this file last, so an interrupted first one has none")
        })?;
        let backup = Backup::decode(&bytes).map_err(|why| unusable(why.into()))?;
        let key = Credentials::read(&self.folder().join(keys::NODE_FILE));
        Ok((backup, key.map_err(|error| Error::cannot("read the key", &error))?))
    }

    /// Fails if the place holds anything but an older backup of the same cluster.
    pub(super) fn refuse_other(&self, backup: &Backup) -> Result<()> {
        let state = self.folder().join(STATE_FILE);
        let key = self.folder().join(keys::NODE_FILE);
        let old = std::fs::read(&state).ok().and_then(|bytes| Backup::decode(&bytes).ok());
        let (what, hint) = match old {
            Some(old) if old.cluster != backup.cluster => ("other data", "choose an empty folder"),
            Some(old) if backup.is_restored_behind(&old) => (
                "a newer backup than the one that this cluster was restored from",
                "choose another place, or accept the loss: remuda cluster resume-deletion",
            ),
            None if state.exists() || key.exists() => {
                ("other data, or a damaged state", "choose an empty folder")
            }
            _ => return Ok(()),
        };
        Err(Error::Invalid(format!("{} holds {what}", self.name.display())).hint(hint))
    }

    /// Replaces the state in one step.
    pub(super) fn replace(
        &self,
        client: &Client,
        backup: &Backup,
        note: &mut dyn FnMut(&str),
    ) -> Result<Written> {
        let folder = self.folder();
        let bytes = backup.encode();
        let failed =
            |error| Error::cannot(format!("write the backup to {}", folder.display()), &error);
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        keys::write_private(&folder.join(STATE_FILE), &bytes).map_err(failed)?;
        if let Some(own) = client.credentials() {
            let nodes = client.nodes()?;
            if let Some(master) =
                nodes.iter().find(|node| key_of(&node.address) == Some(own.key.public()))
            {
                let file =
                    KeyFile { addresses: vec![master.address.clone()], key: Some(own.key.clone()) };
                file.write(&folder.join(keys::NODE_FILE)).map_err(failed)?;
                note("the backup holds a master's key: keep it secret");
            } else {
                // An earlier backup may have left the key of a master that is revoked by now.
                let _ = std::fs::remove_file(folder.join(keys::NODE_FILE));
                note(
                    "the backup holds no master's key, so a restore changes the masters' address for \
                     everybody; to avoid that, run it on a master with --cluster DATA_FOLDER",
                );
            }
        }
        if let Some(remote) = &self.remote {
            let mut files = Files::new();
            for name in FILES.into_iter().filter(|name| folder.join(name).exists()) {
                files.insert(name.to_owned(), std::fs::read(folder.join(name)).map_err(failed)?);
            }
            remote.vault.write(&files)?;
        }
        Ok(Written { byte_count: bytes.len() as u64, index: backup.index })
    }
}
