//! The name of an image in a registry.

use std::fmt;

use crate::remote::error::{Error, Result};
use crate::remote::hashing::Sha256;

pub const HUB: &str = "docker.io";

/// `docker://[HOST/]NAME[:TAG][@DIGEST]`.
pub struct Reference {
    pub host: String,
    pub name: String,
    pub tag: String,
    pub digest: Option<Sha256>,
}

impl Reference {
    pub fn parse(text: &str) -> Result<Reference> {
        let wrong = || {
            Error::Invalid(
                "write docker://[HOST/]NAME[:TAG][@sha256:DIGITS], with NAME in lower case".into(),
            )
        };
        let mut halves = text.trim_start_matches("docker://").splitn(2, '@');
        let rest = halves.next().unwrap_or_default();
        let digest =
            halves.next().map(|it| it.to_owned().try_into().map_err(|_| wrong())).transpose()?;
        let (host, rest) = match rest.split_once('/') {
            Some(("index.docker.io" | "registry-1.docker.io", rest)) => (HUB, rest),
            Some((host, rest)) if host.contains(['.', ':']) || host == "localhost" => (host, rest),
            _ => (HUB, rest),
        };
        let (name, tag) = rest.split_once(':').unwrap_or((rest, "latest"));
        let is_word = |it: &str| {
            !it.is_empty()
                && !it.starts_with('.')
                && it.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        };
        if !name.split('/').chain([tag]).all(is_word) || name.contains(char::is_uppercase) {
            return Err(wrong());
        }
        let library = if host == HUB && !name.contains('/') { "library/" } else { "" };
        Ok(Reference {
            host: host.into(),
            name: format!("{library}{name}"),
            tag: tag.into(),
            digest,
        })
    }
}

impl fmt::Display for Reference {
    /// Writes the repository.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "docker://{}/{}", self.host, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_completed_as_docker_does() {
        let read = |text| Reference::parse(text).ok().map(|it| format!("{it} {}", it.tag));
        assert_eq!(read("docker://python:3.12").unwrap(), "docker://docker.io/library/python 3.12");
        assert_eq!(read("docker://a/b").unwrap(), "docker://docker.io/a/b latest");
        assert_eq!(read("docker://host:5000/b:V1").unwrap(), "docker://host:5000/b V1");
        for wrong in
            ["docker://", "docker://A", "docker://a/../b", "docker://u:p@host/a", "docker://a:"]
        {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
