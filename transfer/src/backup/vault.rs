//! Keeps a backup in S3, encrypted with ChaCha20-Poly1305. The keys of S3 come from the variables.
//!
//! The state is one object: [`MAGIC`], a salt, and its files. An object below `blocks/` has [`PACK_MAGIC`], a
//! salt, a random nonce, and its bytes, which are bound to its name.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::path::Path;

use parking_lot::Mutex;
use remuda::remote::credentials;
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::location::S3Location;
use remuda::remote::order::{CHANGED, Object, Part, cut};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::pbkdf2;

use crate::s3::Bucket;

const MAGIC: &[u8] = b"RmdSeal\x01";

const PACK_MAGIC: &[u8] = b"RmdSeal\x02";

/// Each state has a new salt, and so a key that is used once. Its nonce can thus be fixed.
const STATE_NONCE: [u8; 12] = [0; 12];

const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");

/// The bytes that the encryption adds to a pack: the magic, the salt, the nonce and the tag.
const OVERHEAD_BYTES: u64 = 8 + 16 + 12 + 16;

/// The folder or prefix of the packs and indexes.
pub(super) const BLOCKS: &str = "blocks";

/// The shortest key.
const KEY_BYTES: usize = 16;

/// The contents of files by their names.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// The place of a backup, and its key.
pub(super) struct Vault {
    /// The object of the state.
    location: S3Location,
    /// The prefix of the packs.
    blocks: S3Location,
    bucket: Bucket,
    key: Vec<u8>,
    /// The keys of packs by their salts. Deriving one is slow, so new packs take a known salt.
    derived: Mutex<BTreeMap<[u8; 16], LessSafeKey>>,
}

impl Vault {
    pub(super) fn open(url: &str, key_file: &Path) -> Result<Vault> {
        let place = S3Location::parse(url)?;
        let location = place.join("state.sealed");
        let blocks = place.join(BLOCKS).join("");
        let wrong = |why: String| Error::Invalid(why).at(key_file.display());
        let hint = "make one with `openssl rand -base64 32`";
        let key = node::text::read(key_file).map_err(|error| wrong(format!("{error}; {hint}")))?;
        if key.trim().len() < KEY_BYTES {
            return Err(wrong(format!("a key has at least {KEY_BYTES} characters; {hint}")));
        }
        // Line ends change when a key is copied.
        let key = key.split_whitespace().collect::<String>().into_bytes();
        let bucket = Bucket::open(&location, Some(&credentials::of_environment()?))?;
        Ok(Vault { location, blocks, bucket, key, derived: Mutex::default() })
    }

    fn derive_key(&self, salt: &[u8; 16]) -> LessSafeKey {
        let mut key = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt, &self.key, &mut key);
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("the length fits"))
    }

    /// Returns no files if there is no backup.
    pub(super) fn read(&self) -> Result<Files> {
        let Some(bytes) = self.fetch(&self.location)? else {
            return Ok(Files::new());
        };
        let Some(files) = self.decrypt_state(&bytes) else {
            fail!("{} has another key, or is damaged", self.location)
        };
        Ok(files)
    }

    fn decrypt_state(&self, sealed: &[u8]) -> Option<Files> {
        let (salt, encrypted) = sealed.strip_prefix(MAGIC)?.split_first_chunk()?;
        let nonce = Nonce::assume_unique_for_key(STATE_NONCE);
        let mut bytes = encrypted.to_vec();
        let plain = self.derive_key(salt).open_in_place(nonce, Aad::empty(), &mut bytes).ok()?;
        postcard::from_bytes(plain).ok()
    }

    /// Unlike a search for one object, a listing tells refused keys from an absent object.
    fn fetch(&self, location: &S3Location) -> Result<Option<Vec<u8>>> {
        let found = self.bucket.list(location, 0).map(|mut listing| listing.objects.pop());
        let bytes = found.and_then(|found| found.map(|object| self.download(&object)).transpose());
        bytes.map_err(|error| error.at(location))
    }

    fn download(&self, object: &Object) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let file = tempfile::NamedTempFile::new()?;
        for piece in cut(object, true) {
            if !self.bucket.download(&piece, file.path())? {
                fail!("{CHANGED}");
            }
            bytes.extend(std::fs::read(&file)?);
        }
        Ok(bytes)
    }

    /// `check` comes after the slow encryption, just before the request.
    pub(super) fn write(&self, files: &Files, check: impl FnOnce() -> Result<()>) -> Result<()> {
        let salt = node::random::bits()?.to_le_bytes();
        let mut bytes = postcard::to_stdvec(files)?;
        let key = self.derive_key(&salt);
        let nonce = Nonce::assume_unique_for_key(STATE_NONCE);
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes).expect("it is below 256 GiB");
        check()?;
        let part = Part { key: self.location.key.clone(), of: None };
        let written = self.bucket.write(&part, [MAGIC, &salt, &bytes].concat());
        written.map(drop).map_err(|error| error.at(&self.location))
    }
}

/// # Packs and indexes
impl Vault {
    /// Returns the names with their lengths before encryption.
    pub(super) fn list(&self) -> Result<BTreeMap<String, u64>> {
        let listing =
            self.bucket.list(&self.blocks, usize::MAX).map_err(|error| error.at(&self.blocks))?;
        let entry = |object: &Object| {
            let name = object.key.strip_prefix(&self.blocks.key)?;
            Some((name.to_owned(), object.length?.saturating_sub(OVERHEAD_BYTES)))
        };
        Ok(listing.objects.iter().filter_map(entry).collect())
    }

    /// Returns `None` if the object is gone, is damaged or has another key.
    pub(super) fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let sealed = self.fetch(&self.blocks.join(name))?;
        Ok(sealed.and_then(|sealed| self.decrypt_pack(name, &sealed)))
    }

    fn decrypt_pack(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (salt, rest) = sealed.strip_prefix(PACK_MAGIC)?.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut bytes = rest.to_vec();
        let length =
            self.pack_key(*salt).open_in_place(nonce, Aad::from(name), &mut bytes).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    pub(super) fn put(&self, name: &str, mut bytes: Vec<u8>) -> Result<()> {
        let known = self.derived.lock().keys().next().copied();
        let salt = known.unwrap_or(node::random::bits()?.to_le_bytes());
        let [_, _, _, _, nonce @ ..] = node::random::bits()?.to_le_bytes();
        self.pack_key(salt)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut bytes,
            )
            .expect("it is below 256 GiB");
        let location = self.blocks.join(name);
        let part = Part { key: location.key.clone(), of: None };
        let written = self.bucket.write(&part, [PACK_MAGIC, &salt, &nonce, &bytes].concat());
        written.map(drop).map_err(|error| error.at(&location))
    }

    pub(super) fn remove(&self, name: &str) -> Result<()> {
        let location = self.blocks.join(name);
        self.bucket.delete(&location.key).map_err(|error| error.at(&location))
    }

    fn pack_key(&self, salt: [u8; 16]) -> LessSafeKey {
        let mut derived = self.derived.lock();
        derived.entry(salt).or_insert_with(|| self.derive_key(&salt)).clone()
    }
}
