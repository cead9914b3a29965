//! Key pairs, the files that hold them, and invitations.
//!
//! A key file has the form of a cluster file: the masters' `addresses` and a secret `key`. People
//! keep theirs in `~/.config/remuda`, and nodes in their data folder.

use std::ffi::{c_char, c_int};
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use proto::access::{NotAKey, PublicKey, key_of, without_key};
use rustix::fs::FileType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The name of the key file in a node's data folder.
pub const NODE_FILE: &str = "key.toml";

/// The prefix of the entry that names a key file in a client's list of addresses.
pub const KEY_ENTRY: &str = "key:";

/// The first line of a key file.
const KEY_HEAD: &str = "# The key is a secret. Never share it.";

/// The first line of the masters' state in a backup, which has all secrets.
pub const BACKUP_HEAD: &str = "remuda backup 1\n";

/// The prefix of a token. It lets a scanner find one that has leaked.
const TOKEN_PREFIX: &str = "remuda_";

unsafe extern "C" {
    /// A function of libzmq that `zmq-sys` does not export.
    fn zmq_curve_public(public: *mut c_char, secret: *const c_char) -> c_int;
}

/// A Curve25519 key pair. Only [`KeyPair::secret_text`] and [`KeyPair::token`] show the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyPair {
    public: PublicKey,
    secret: [u8; 32],
}

/// Returns true if this build of libzmq can encrypt connections.
#[must_use]
pub fn has_curve() -> bool {
    zmq::has("curve") == Some(true)
}

impl KeyPair {
    /// Draws a new pair.
    ///
    /// # Errors
    /// Fails if the operating system provides no randomness, or if libzmq has no CURVE.
    pub fn generate() -> io::Result<KeyPair> {
        let mut secret = [0; 32];
        for half in secret.chunks_mut(16) {
            half.copy_from_slice(&crate::random::bits()?.to_le_bytes());
        }
        KeyPair::of(secret).ok_or_else(|| io::Error::other("this build of libzmq has no CURVE"))
    }

    fn of(secret: [u8; 32]) -> Option<KeyPair> {
        let text = std::ffi::CString::new(zmq::z85_encode(&secret).ok()?).ok()?;
        let mut public = [0u8; 41];
        // SAFETY: libzmq reads 40 characters and a NUL from `text`, and writes as many to `public`.
        if unsafe { zmq_curve_public(public.as_mut_ptr().cast(), text.as_ptr()) } != 0 {
            return None;
        }
        let public = zmq::z85_decode(str::from_utf8(&public[..40]).ok()?).ok()?;
        Some(KeyPair { public: PublicKey(public.try_into().ok()?), secret })
    }

    /// Returns the public half.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// Returns the secret half as hexadecimal digits.
    #[must_use]
    pub fn secret_text(&self) -> String {
        PublicKey(self.secret).to_string()
    }

    /// Returns the secret half as a token.
    #[must_use]
    pub fn token(&self) -> String {
        format!("{TOKEN_PREFIX}{}", self.secret_text())
    }

    #[must_use]
    pub fn of_token(token: &str) -> Option<KeyPair> {
        token.strip_prefix(TOKEN_PREFIX)?.parse().ok()
    }

    /// Makes a socket encrypt its connections: as a client of `server`, or else as a server.
    ///
    /// # Errors
    /// The error of libzmq.
    pub fn secure(&self, socket: &zmq::Socket, server: Option<PublicKey>) -> zmq::Result<()> {
        match server {
            Some(server) => socket.set_curve_serverkey(&server.0)?,
            None => socket.set_curve_server(true)?,
        }
        socket.set_curve_publickey(&self.public.0)?;
        socket.set_curve_secretkey(&self.secret)
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyPair({:?})", self.public)
    }
}

impl FromStr for KeyPair {
    type Err = NotAKey;

    fn from_str(secret: &str) -> Result<KeyPair, NotAKey> {
        KeyPair::of(secret.parse::<PublicKey>()?.0).ok_or(NotAKey)
    }
}

impl Serialize for KeyPair {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.secret_text())
    }
}

impl<'de> Deserialize<'de> for KeyPair {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<KeyPair, D::Error> {
        String::deserialize(deserializer)?.trim().parse().map_err(serde::de::Error::custom)
    }
}

/// The content of a cluster file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFile {
    /// The masters. The list is empty until the masters have accepted the key.
    pub addresses: Vec<String>,
    /// The key, or `None` for an open cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPair>,
}

impl KeyFile {
    /// Reads a file.
    ///
    /// # Errors
    /// An error that names the file, and never contains its text.
    pub fn read(path: &Path) -> io::Result<KeyFile> {
        let named = |kind, why: String| io::Error::new(kind, format!("{}: {why}", path.display()));
        let text = crate::text::read(path).map_err(|it| named(it.kind(), it.to_string()))?;
        crate::text::parse_toml(&text).map_err(|why| named(io::ErrorKind::InvalidData, why))
    }

    /// Replaces a file atomically and durably. Only its owner can read it.
    ///
    /// # Errors
    /// The error of the failed step.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        write_private(path, &self.encode()?)
    }

    /// Returns the bytes of its file.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        Ok(format!("{KEY_HEAD}\n{text}").into_bytes())
    }

    /// Reverses [`KeyFile::encode`].
    pub fn decode(bytes: &[u8]) -> io::Result<KeyFile> {
        let text = crate::text::decode(bytes).map_err(|why| why.sentence(NODE_FILE));
        text.and_then(|text| crate::text::parse_toml(&text)).map_err(io::Error::other)
    }

    /// Returns the key of a file. If there is no file, creates one with a new key and no addresses.
    ///
    /// # Errors
    /// Fails if the file is unreadable or has no key.
    pub fn key_or_new(path: &Path) -> io::Result<KeyPair> {
        match KeyFile::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let key = KeyPair::generate()?;
                KeyFile { addresses: Vec::new(), key: Some(key.clone()) }.write(path)?;
                Ok(key)
            }
            file => {
                file?.key.ok_or_else(|| io::Error::other(format!("{} has no key", path.display())))
            }
        }
    }
}

/// Returns true for a key file, a backup, and the folder of a local cluster or of a node. Uploads
/// leave these out, because whoever gets the address of a stored key could use it.
#[must_use]
pub fn holds_keys(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| holds_keys_with(path, it.mode(), open_regular))
}

/// Opens a regular file. Opening a pipe would block.
#[must_use]
pub fn open_regular(path: &Path) -> Option<fs::File> {
    path.is_file().then(|| fs::File::open(path).ok())?
}

/// Like [`holds_keys`], for a caller that knows the entry's mode and opens files in its own way.
pub fn holds_keys_with(path: &Path, mode: u32, open: impl Fn(&Path) -> Option<fs::File>) -> bool {
    let begins = |path: &Path, heads: &[&str]| {
        let mut found = [0; 64];
        open(path).is_some_and(|it| it.read_at(&mut found, 0).is_ok())
            && heads.iter().any(|head| found.starts_with(head.as_bytes()))
    };
    match FileType::from_raw_mode(mode) {
        FileType::Directory => {
            begins(&path.join("dev.toml"), &["# The processes of this local cluster"])
                || begins(&path.join("identity"), &["# Who this data folder belongs to"])
                || begins(&path.join("state"), &[BACKUP_HEAD])
        }
        // A look into every file would slow uploads down. A copy keeps its mode, or has a telling name.
        FileType::RegularFile => {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            (mode & 0o044 == 0 || [".toml", "key", "state"].iter().any(|it| name.contains(it)))
                && begins(path, &[KEY_HEAD, BACKUP_HEAD])
        }
        _ => false,
    }
}

/// Replaces a file atomically and durably with one that only its owner can read. Several processes
/// may do this at once.
///
/// # Errors
/// The error of the failed step. The old content then remains.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:08x}.new", crate::random::bits()? as u32));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(content).and_then(|()| file.sync_data());
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, path)) {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    let folder = path.parent().filter(|it| !it.as_os_str().is_empty());
    fs::File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
}

/// A key and the masters with which to use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The key of this process.
    pub key: KeyPair,
    /// The addresses of masters, with their keys.
    pub masters: Vec<String>,
    /// The file that is updated when the masters change.
    pub file: Option<PathBuf>,
}

impl Credentials {
    /// Reads a key file. Returns `None` if it is missing, has no key or has not joined a cluster.
    pub fn read(path: &Path) -> io::Result<Option<Credentials>> {
        let KeyFile { addresses: masters, key } = match KeyFile::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let key = if masters.is_empty() { None } else { key };
        Ok(key.map(|key| Credentials { key, masters, file: Some(path.to_owned()) }))
    }

    /// Puts the addresses that a user named first, with the known key for those that name none.
    #[must_use]
    pub fn preferring(mut self, named: &[String]) -> Credentials {
        let named = named.iter().map(|it| self.complete(it)).filter(|it| key_of(it).is_some());
        let mut masters: Vec<String> = named.collect();
        self.masters.retain(|known| !masters.contains(known));
        masters.append(&mut self.masters);
        Credentials { masters, ..self }
    }

    /// Adds the key to a master's address that lacks it.
    #[must_use]
    pub fn complete(&self, address: &str) -> String {
        let known = self.masters.iter().find(|known| without_key(known) == address);
        known.map_or(address, String::as_str).to_owned()
    }

    /// Records the masters that a master named, so that the file outlives all masters of today.
    ///
    /// # Errors
    /// Fails if the file cannot be updated. The process can go on without that.
    pub fn learn(&mut self, named: &str) -> io::Result<()> {
        let named: Vec<&str> = named.split(',').filter(|it| key_of(it).is_some()).collect();
        let stays = |old: &str| named.iter().any(|new| key_of(new) == key_of(old));
        let is_news = |known: &[String]| {
            let is_known = |new: &&str| known.iter().any(|old| old == new);
            !(named.is_empty() || named.iter().all(is_known) && known.iter().all(|it| stays(it)))
        };
        // Another address of a remaining master stays, because it may lead through a tunnel.
        let merged = |known: &[String]| -> Vec<String> {
            let others = known.iter().map(String::as_str).filter(|it| !named.contains(it));
            others.filter(|it| stays(it)).chain(named.iter().copied()).map(str::to_owned).collect()
        };
        for new in named.iter().map(|it| (*it).to_owned()) {
            if !self.masters.contains(&new) {
                self.masters.insert(0, new);
            }
        }
        let Some(path) = &self.file else { return Ok(()) };
        // Root may borrow a master's file, and must not become its owner.
        if fs::metadata(path)?.uid() != rustix::process::geteuid().as_raw() {
            return Ok(());
        }
        let file = KeyFile::read(path)?;
        if file.key.as_ref() == Some(&self.key) && is_news(&file.addresses) {
            KeyFile { addresses: merged(&file.addresses), ..file }.write(path)?;
        }
        Ok(())
    }

    /// Returns the text of an invitation with this key: `SECRET@ADDRESS[,ADDRESS…]`.
    #[must_use]
    pub fn invitation(&self) -> String {
        format!("{}@{}", self.key.secret_text(), self.masters.join(","))
    }

    /// Parses an invitation. Ignores the white space and quotes that mail and chat programs add.
    ///
    /// # Errors
    /// The expected form. The error does not contain the text.
    pub fn of_invitation(text: &str) -> Result<Credentials, &'static str> {
        const FORM: &str = "this is not a whole invitation: copy the complete line, which has the \
                            form SECRET@tcp://HOST:PORT#KEY";
        let is_added = |it: char| it.is_whitespace() || "'\"`‘’“”\u{feff}\u{200b}".contains(it);
        let text = text.replace(is_added, "");
        let (secret, masters) =
            text.trim_start_matches("remudajoin").split_once('@').ok_or(FORM)?;
        let masters: Vec<String> = masters.split(',').map(str::to_owned).collect();
        let is_whole = |it: &String| key_of(it).is_some() && without_key(it).contains("://");
        if !masters.iter().all(is_whole) {
            return Err(FORM);
        }
        let key = secret.parse().map_err(|_| FORM)?;
        Ok(Credentials { key, masters, file: None })
    }
}

#[cfg(test)]
mod tests {
    use proto::access::with_key;

    use super::*;

    fn master(host: &str, key: u8) -> String {
        with_key(&format!("tcp://{host}:1"), PublicKey([key; 32]))
    }

    #[test]
    fn an_invitation_survives_mail_and_a_cut_one_is_refused() {
        let masters = vec![master("a", 1), master("b", 2)];
        let invited = Credentials { key: KeyPair::generate().unwrap(), masters, file: None };
        let text = invited.invitation();
        let mailed = format!("\u{feff}remuda join ‘{}\r\n  {}’\r\n", &text[..70], &text[70..]);
        assert_eq!(Credentials::of_invitation(&mailed).as_ref(), Ok(&invited));
        for cut in [&text[1..], &text[..text.len() - 1], &text[..64], ""] {
            assert!(Credentials::of_invitation(cut).is_err(), "{cut}");
        }
        assert!(!format!("{invited:?}").contains(&text[..12]), "a log must not show the secret");
    }

    #[test]
    fn a_key_file_follows_the_masters() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lab.toml");
        let key = Some(KeyFile::key_or_new(&path).unwrap());
        assert_eq!(Credentials::read(&path).unwrap(), None);
        KeyFile { addresses: vec![master("tunnel", 1), master("b", 2)], key }.write(&path).unwrap();
        let mut credentials = Credentials::read(&path).unwrap().unwrap();
        credentials.learn(&[master("a", 1), master("c", 3)].join(",")).unwrap();
        let addresses = KeyFile::read(&path).unwrap().addresses;
        assert_eq!(addresses, [master("tunnel", 1), master("a", 1), master("c", 3)]);
        assert_eq!(credentials.complete("tcp://c:1"), master("c", 3));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }
}
