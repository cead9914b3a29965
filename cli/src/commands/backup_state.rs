//! Reads and replaces the masters' state and key in the place of a backup.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use client::Client;
use master::backup_file::Backup;
use node::display::format_bytes;
use node::keys::{self, Credentials, KeyFile};
use proto::access::key_of;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::output;
use transfer::backup::{Archive, Place, Vault};

use crate::flags::BackupPlace;

/// The name of the state's file in the folder of a backup.
const STATE_FILE: &str = "state";

const FILES: [&str; 2] = [STATE_FILE, keys::NODE_FILE];

pub(super) struct SavedState<'a> {
    place: &'a Path,
    /// For a backup in S3, its vault and a temporary folder with its files.
    remote: Option<(Vault, tempfile::TempDir)>,
}

/// Opens the vault of a backup in S3, without reading its state.
pub(super) fn vault_of(
    BackupPlace { folder, key }: &BackupPlace,
) -> Result<Option<Vault>, Failure> {
    match (folder.to_str().filter(|it| it.contains("://")), key) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Failure::usage("--key is only for a backup in S3")),
        (Some(url), Some(key)) => Ok(Some(Vault::open(url, key)?)),
        (Some(_), None) => {
            Err(Failure::usage("a backup holds all secrets, so in S3 it needs --key FILE")
                .hint("make a key once, and keep it elsewhere: openssl rand -base64 32 >FILE"))
        }
    }
}

impl<'a> SavedState<'a> {
    pub(super) fn open(flags: &'a BackupPlace) -> Result<SavedState<'a>, Failure> {
        let place = &flags.folder;
        let Some(vault) = vault_of(flags)? else { return Ok(SavedState { place, remote: None }) };
        let failed = || "copy the backup to a temporary folder".into();
        let folder = tempfile::tempdir().context(failed)?;
        for (name, bytes) in vault.read()?.iter().filter(|it| FILES.contains(&&**it.0)) {
            keys::write_private(&folder.path().join(name), bytes).context(failed)?;
        }
        Ok(SavedState { place, remote: Some((vault, folder)) })
    }

    fn folder(&self) -> &Path {
        self.remote.as_ref().map_or(self.place, |it| it.1.path())
    }

    pub(super) fn place(&self) -> Place<'_> {
        self.remote.as_ref().map_or(Place::Folder(self.place), |it| Place::S3(&it.0))
    }

    /// Keys that may not list the place cannot have made a backup with files.
    pub(super) fn has_files(&self) -> bool {
        Archive::exists(self.place()).unwrap_or(false)
    }

    /// Returns the state, and the key of a master if the backup has one.
    pub(super) fn read(&self) -> Result<(Backup, Option<Credentials>), Failure> {
        let unusable = |why: String| {
            Failure::usage(format!("{}: {why}", self.place.join(STATE_FILE).display()))
        };
        let bytes = std::fs::read(self.folder().join(STATE_FILE)).map_err(|error| {
            unusable(error.to_string())
                .hint("a backup writes this file last, so an interrupted first one has none")
        })?;
        let backup = Backup::decode(&bytes).map_err(|why| unusable(why.into()))?;
        let key = Credentials::read(&self.folder().join(keys::NODE_FILE));
        Ok((backup, key.context(|| "read the key".into())?))
    }

    /// Fails if the place holds anything but an older backup of the same cluster.
    pub(super) fn refuse_other(&self, backup: &Backup) -> Result<(), Failure> {
        let [state, key] = FILES.map(|name| self.folder().join(name));
        let (what, hint) = match std::fs::read(&state).ok().and_then(|it| Backup::decode(&it).ok())
        {
            Some(it) if it.cluster != backup.cluster => ("other data", "choose an empty folder"),
            Some(it) if backup.is_restored_behind(&it) => (
                "a newer backup than the one that this cluster was restored from",
                "choose another place, or accept the loss: remuda cluster resume-deletion",
            ),
            None if state.exists() || key.exists() => {
                ("other data, or a damaged state", "choose an empty folder")
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("{} holds {what}", self.place.display())).hint(hint))
    }

    /// Replaces the state in one step, and says so.
    pub(super) fn replace(&self, client: &Client, backup: &Backup) -> Result<(), Failure> {
        let (folder, bytes) = (self.folder(), backup.encode());
        let failed = || format!("write the backup to {}", folder.display());
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).context(failed)?;
        keys::write_private(&folder.join(STATE_FILE), &bytes).context(failed)?;
        if let Some(own) = client.credentials() {
            let nodes = client.nodes().or_fail()?;
            if let Some(master) =
                nodes.iter().find(|it| key_of(&it.address) == Some(own.key.public()))
            {
                let file =
                    KeyFile { addresses: vec![master.address.clone()], key: Some(own.key.clone()) };
                file.write(&folder.join(keys::NODE_FILE)).context(failed)?;
                output::note("the backup holds a master's key: keep it secret");
            } else {
                // An earlier backup may have left the key of a master that is revoked by now.
                let _ = std::fs::remove_file(folder.join(keys::NODE_FILE));
                output::note(
                    "the backup holds no master's key, so a restore changes the masters' address for \
                     everybody; to avoid that, run it on a master with --cluster DATA_FOLDER",
                );
            }
        }
        if let Some((vault, _)) = &self.remote {
            let paths = FILES.into_iter().map(|name| (name, folder.join(name)));
            let files =
                paths.filter(|it| it.1.exists()).map(|it| Ok((it.0.into(), std::fs::read(it.1)?)));
            vault.write(&files.collect::<std::io::Result<_>>().context(failed)?)?;
        }
        let size = format_bytes(bytes.len() as u64);
        output::print(&format!(
            "{}: {size}, as of log index {}\n",
            self.place.display(),
            backup.index
        ))
    }
}
