//! Keeps the files of a backup as one encrypted object in S3.
//!
//! A restore has no cluster, so this process makes the requests, with the keys in its variables. The
//! object has [`MAGIC`], a salt, and the files under ChaCha20-Poly1305.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::Path;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::pbkdf2;

use crate::credentials;
use crate::error::{Error, Result, fail};
use crate::location::S3Location;
use crate::order::{Part, cut};
use crate::s3::Bucket;
use crate::web::CHANGED;

const MAGIC: &[u8] = b"RmdSeal\x01";

const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");

/// The shortest key.
const KEY_BYTES: usize = 16;

/// The contents of files by their names.
pub type Files = BTreeMap<String, Vec<u8>>;

/// The place of a backup, and its key.
pub struct Vault {
    location: S3Location,
    bucket: Bucket,
    key: Vec<u8>,
}

impl Vault {
    pub fn open(url: &str, key_file: &Path) -> Result<Vault> {
        let location = S3Location::parse(url)?.join("state.sealed");
        let wrong = |why: String| Error::Invalid(why).at(key_file.display());
        let hint = "make one with `openssl rand -base64 32`";
        let key = node::text::read(key_file).map_err(|it| wrong(format!("{it}; {hint}")))?;
        if key.trim().len() < KEY_BYTES {
            return Err(wrong(format!("a key has at least {KEY_BYTES} characters; {hint}")));
        }
        // Line ends change when a key is copied.
        let key = key.split_whitespace().collect::<String>().into_bytes();
        let bucket = Bucket::open(&location, Some(&credentials::of_environment()?))?;
        Ok(Vault { location, bucket, key })
    }

    /// Each backup has a new salt, and so a key that is used once. The nonce can thus be fixed.
    fn cipher(&self, salt: &[u8; 16]) -> (LessSafeKey, Nonce) {
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt, &self.key, &mut key);
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the length fits");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }

    /// Returns no files if there is no backup.
    pub fn read(&self) -> Result<Files> {
        let Some(bytes) = self.fetch().map_err(|it| it.at(&self.location))? else {
            return Ok(Files::new());
        };
        let opened = bytes.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk).and_then(
            |(salt, rest)| {
                let (key, nonce) = self.cipher(salt);
                postcard::from_bytes(
                    key.open_in_place(nonce, Aad::empty(), &mut rest.to_vec()).ok()?,
                )
                .ok()
            },
        );
        let Some(files) = opened else { fail!("{} has another key, or is damaged", self.location) };
        Ok(files)
    }

    fn fetch(&self) -> Result<Option<Vec<u8>>> {
        let Some(object) = self.bucket.list(&self.location, 0)?.objects.pop() else {
            return Ok(None);
        };
        let (mut bytes, file) = (Vec::new(), tempfile::NamedTempFile::new()?);
        for piece in cut(&object, true) {
            if !self.bucket.download(&piece, file.path())? {
                fail!("{CHANGED}");
            }
            bytes.extend(std::fs::read(&file)?);
        }
        Ok(Some(bytes))
    }

    pub fn write(&self, files: &Files) -> Result<()> {
        let (salt, mut bytes) = (node::random::bits()?.to_le_bytes(), postcard::to_stdvec(files)?);
        let (key, nonce) = self.cipher(&salt);
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes).expect("it is below 256 GiB");
        let part = Part { key: self.location.key.clone(), of: None };
        let written = self.bucket.write(&part, [MAGIC, &salt, &bytes].concat());
        written.map(drop).map_err(|it| it.at(&self.location))
    }
}
