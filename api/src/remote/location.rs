//! The addresses of data outside the cluster.

use std::fmt;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use url::Url;

use crate::remote::error::{Error, Result};
use crate::remote::hashing::Sha256;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Location {
    S3(S3Location),
    Web { url: String, sha256: Option<Sha256> },
}

/// An object, or all objects below a prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct S3Location {
    pub bucket: String,
    /// As the user wrote it. A percent sign is not an escape.
    pub key: String,
}

impl Location {
    pub fn parse(text: &str) -> Result<Location> {
        if text.starts_with("s3://") {
            return S3Location::parse(text).map(Location::S3);
        }
        let mut url =
            Url::parse(text).map_err(|it| Error::Invalid(format!("a URL is wrong: {it}")))?;
        if !matches!(url.scheme(), "https" | "http") {
            let advice = match url.scheme() {
                "docker" => "give an image to --image",
                "ftp" | "ftps" | "sftp" | "rsync" => {
                    "many such servers answer to https:// too; otherwise download it first"
                }
                "file" => "write a local path without file://",
                _ => {
                    "write s3:// for every service that speaks S3, and name its endpoint in the secret"
                }
            };
            return Err(Error::Invalid(format!(
                "the URL of data begins with s3://, https:// or http://; {advice}"
            )));
        } else if !url.username().is_empty() || url.password().is_some() {
            return Err(Error::Invalid(format!(
                "the job would keep the password in this URL: leave it out, and give \
                 USER:PASSWORD to `remuda secret set {}`",
                url.origin().ascii_serialization()
            )));
        }
        let wrong =
            || Error::Invalid(format!("{text}: only sha256= and 64 digits may follow the #"));
        let digest = |it: &str| it.strip_prefix("sha256=").and_then(Sha256::of_digits);
        let sha256 = url.fragment().map(|it| digest(it).ok_or_else(wrong)).transpose()?;
        url.set_fragment(None);
        Ok(Location::Web { url: url.into(), sha256 })
    }

    /// Returns the last part of the path.
    #[must_use]
    pub fn file_name(&self) -> Option<String> {
        let text = self.to_string();
        let name = match self {
            Location::S3(_) => text.trim_end_matches('/').rsplit('/').next()?.into(),
            Location::Web { .. } => {
                percent_decode_str(text.rsplit('/').next()?).decode_utf8().ok()?
            }
        };
        Some(name.into_owned()).filter(|it| !it.is_empty())
    }
}

impl fmt::Display for Location {
    /// Leaves out the query, which may be a signature.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::S3(location) => location.fmt(f),
            Location::Web { url, .. } => f.write_str(url.split('?').next().unwrap_or_default()),
        }
    }
}

impl S3Location {
    pub fn parse(text: &str) -> Result<S3Location> {
        let rest = text.strip_prefix("s3://").unwrap_or_default();
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        if !bucket.starts_with(char::is_alphanumeric) || !bucket.chars().all(is_allowed) {
            return Err(Error::Invalid("write s3://BUCKET/KEY or s3://BUCKET/PREFIX/".into()));
        }
        check_key(key)?;
        Ok(S3Location { bucket: bucket.into(), key: key.into() })
    }

    pub fn is_prefix(&self) -> bool {
        self.key.is_empty() || self.key.ends_with('/')
    }

    /// Returns the location of a path below this one.
    pub fn join(&self, path: &str) -> S3Location {
        let slash = if self.is_prefix() { "" } else { "/" };
        S3Location { bucket: self.bucket.clone(), key: format!("{}{slash}{path}", self.key) }
    }
}

impl fmt::Display for S3Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.key)
    }
}

/// Refuses a key that the library for S3 would refuse, or whose first slash it would drop.
pub fn check_key(key: &str) -> Result<()> {
    let is_wrong = |part: &str| {
        ["", ".", ".."].contains(&part) || part.contains(|it: char| it.is_ascii_control())
    };
    if key.len() > 1_024 || key.split_terminator('/').any(is_wrong) {
        return Err(Error::Invalid(format!(
            "the key {key:?} is not a valid path: it has //, . or .. as a part, a control \
             character, or more than 1,024 bytes"
        )));
    }
    Ok(())
}
