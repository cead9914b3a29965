//! `remuda cluster backup`, `restore` and `resume-deletion`.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use client::logic::jobs::Write;
use client::logic::session::CallFailure;
use client::{Client, ClientError};
use master::backup_file::Backup;
use node::clock::time_of_day;
use node::keys::{self, Credentials, KeyFile};
use proto::access::key_of;
use proto::ids::LogIndex;
use proto::messages::recovery::BackupQuery;
use proto::name::PAUSED_KEY;
use proto::status::ErrorCode;
use proto::time::Duration;
use transfer::backup::Vault;

use super::connect::{OrFail, connect};
use crate::failure::{Context, Failure};
use crate::flags::ClusterArgs;
use crate::output;
use node::display::{date, format_bytes};

/// The name of the state's file in the folder of a backup.
const STATE_FILE: &str = "state";

/// How often a backup starts again because its master has failed.
const RESTARTS: u32 = 5;

fn fetch(client: &Client) -> Result<Backup, ClientError> {
    let (mut query, mut state) = (BackupQuery::default(), Vec::new());
    let taken_s = time_of_day().as_millis() / 1_000;
    loop {
        let reply = client.ask(&query, &[])?;
        let (piece, [content]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        state.extend_from_slice(content);
        (query.index, query.offset) = (piece.index, state.len() as u64);
        if query.offset >= piece.total_bytes {
            let (cluster, index) = (piece.cluster_uuid.into(), LogIndex(piece.index));
            return Ok(Backup { cluster, index, log_time_us: piece.log_time_us, taken_s, state });
        } else if content.is_empty() {
            return Err(ClientError::OtherAnswer);
        }
    }
}

/// The files of a backup in S3, in a temporary folder.
struct LocalCopy(Vault, tempfile::TempDir);

impl LocalCopy {
    const FILES: [&str; 2] = [STATE_FILE, keys::NODE_FILE];

    /// Returns `None` if the place is a folder.
    fn fetch(place: &Path, key: Option<&Path>) -> Result<Option<LocalCopy>, Failure> {
        let vault = match (place.to_str().filter(|it| it.contains("://")), key) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Err(Failure::usage("--key is only for a backup in S3")),
            (Some(url), Some(key)) => Vault::open(url, key)?,
            (Some(_), None) => {
                return Err(Failure::usage(
                    "a backup holds all secrets, so in S3 it needs --key FILE",
                )
                .hint("make a key once, and keep it elsewhere: openssl rand -base64 32 >FILE"));
            }
        };
        let failed = || "copy the backup to a temporary folder".into();
        let folder = tempfile::tempdir().context(failed)?;
        for (name, bytes) in vault.read()?.iter().filter(|it| Self::FILES.contains(&&**it.0)) {
            keys::write_private(&folder.path().join(name), bytes).context(failed)?;
        }
        Ok(Some(LocalCopy(vault, folder)))
    }

    fn send(&self) -> Result<(), Failure> {
        let paths = Self::FILES.into_iter().map(|name| (name, self.1.path().join(name)));
        let files =
            paths.filter(|it| it.1.exists()).map(|it| Ok((it.0.into(), std::fs::read(it.1)?)));
        Ok(self
            .0
            .write(&files.collect::<std::io::Result<_>>().context(|| "read the backup".into())?)?)
    }
}

/// Runs `remuda cluster backup`.
pub(super) fn save(place: &Path, key: Option<&Path>, cluster: &ClusterArgs) -> Result<(), Failure> {
    let copy = LocalCopy::fetch(place, key)?;
    let folder = copy.as_ref().map_or(place, |it| it.1.path());
    let (client, path) = (connect(cluster)?, folder.join(STATE_FILE));
    let failed = || format!("write the backup to {}", folder.display());
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).context(failed)?;
    let is_lapsed = |it: &Result<Backup, ClientError>| {
        matches!(it, Err(ClientError::Call(CallFailure::Refused { code: ErrorCode::Lapsed, .. })))
    };
    let fetched = (0..RESTARTS).map(|_| fetch(&client)).find(|it| !is_lapsed(it));
    let backup = fetched.unwrap_or_else(|| fetch(&client)).or_fail()?;
    let earlier = std::fs::read(&path).ok().map(|it| Backup::decode(&it).map(|it| it.cluster));
    let has_lone_key = earlier.is_none() && folder.join(keys::NODE_FILE).exists();
    if has_lone_key || earlier.is_some_and(|it| it != Ok(backup.cluster)) {
        return Err(Failure::usage(format!("{} holds other data", place.display()))
            .hint("choose an empty folder"));
    }
    let bytes = backup.encode();
    keys::write_private(&path, &bytes).context(failed)?;
    if let Some(own) = client.credentials() {
        let nodes = client.nodes().or_fail()?;
        if let Some(master) = nodes.iter().find(|it| key_of(&it.address) == Some(own.key.public()))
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
    copy.iter().try_for_each(LocalCopy::send)?;
    let size = format_bytes(bytes.len() as u64);
    output::print(&format!("{}: {size}, as of log index {}\n", place.display(), backup.index))
}

/// Runs `remuda cluster restore`.
pub(super) fn restore(
    place: &Path,
    key: Option<&Path>,
    config: &master::Config,
) -> Result<(), Failure> {
    let copy = LocalCopy::fetch(place, key)?;
    let folder = copy.as_ref().map_or(place, |it| it.1.path());
    let path = folder.join(STATE_FILE);
    let unusable =
        |why: String| Failure::usage(format!("{}: {why}", place.join(STATE_FILE).display()));
    let bytes = std::fs::read(&path).map_err(|error| unusable(error.to_string()))?;
    let backup = Backup::decode(&bytes).map_err(|why| unusable(why.into()))?;
    let old = Credentials::read(&folder.join(keys::NODE_FILE)).context(|| "read the key".into())?;
    let address = master::restore(config, &backup, old.clone().map(|it| it.key))
        .context(|| "restore into an empty data folder".into())?;
    let taken = date(Duration::from_secs(backup.taken_s));
    output::note(&format!("the cluster is as it was at {taken}; start it: remuda serve master"));
    if key_of(&address).is_some() {
        output::note("keys that were revoked since then are valid again: check `remuda access`");
    }
    if old.is_none_or(|old| !old.masters.contains(&address)) {
        output::note(&format!(
            "unless they know it, add \"{address}\" to `masters` of every node and to `addresses` \
             in people's cluster files"
        ));
    }
    output::note("no file is deleted until you run: remuda cluster resume-deletion");
    output::print(&format!("{}\n", backup.cluster))
}

/// Runs `remuda cluster resume-deletion`.
pub(super) fn resume_deletion(cluster: &ClusterArgs) -> Result<(), Failure> {
    let resume = Write { key: PAUSED_KEY.to_vec(), value: None };
    connect(cluster)?.transact(Vec::new(), vec![resume]).or_fail()?;
    output::print("files that no job and no name refers to will be deleted\n")
}
