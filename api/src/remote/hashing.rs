//! SHA-256, by which registries and publishers name their files.

use std::fmt;
use std::io::{self, BufReader, Read};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::remote::error::{Result, fail};

/// A digest in the form `sha256:DIGITS`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Sha256(String);

impl Sha256 {
    pub fn of_digits(digits: &str) -> Option<Sha256> {
        let is_valid = digits.len() == 64 && digits.bytes().all(|it| it.is_ascii_hexdigit());
        is_valid.then(|| Sha256(format!("sha256:{}", digits.to_ascii_lowercase())))
    }

    /// Fails unless the content has this digest.
    pub fn verify(&self, content: impl Read) -> Result<()> {
        Hashing::new(content).finish(self).map(drop)
    }
}

impl TryFrom<String> for Sha256 {
    type Error = String;

    fn try_from(text: String) -> Result<Sha256, String> {
        let digest = text.strip_prefix("sha256:").and_then(Sha256::of_digits);
        digest.ok_or_else(|| format!("the digest {text:?} is not sha256: and 64 digits"))
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A reader that hashes all that passes.
pub struct Hashing<R> {
    inner: R,
    context: Context,
    length: u64,
}

impl<R: Read> Hashing<R> {
    pub fn new(inner: R) -> Hashing<R> {
        Hashing { inner, context: Context::new(&SHA256), length: 0 }
    }

    /// Reads the rest, and verifies the whole. Returns its length.
    pub fn finish(mut self, wanted: &Sha256) -> Result<u64> {
        io::copy(&mut BufReader::with_capacity(1 << 18, &mut self), &mut io::sink())?;
        let found: String =
            self.context.finish().as_ref().iter().map(|it| format!("{it:02x}")).collect();
        if !wanted.0.ends_with(&found) {
            fail!("wrong digest: the content has sha256:{found}, not {wanted}");
        }
        Ok(self.length)
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.context.update(&buffer[..count]);
        self.length += count as u64;
        Ok(count)
    }
}
