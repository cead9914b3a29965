//! Reads images from a registry.

use std::fmt;
use std::path::Path;

use serde::Deserialize;
use url::Url;

use super::manifest::{self, DOCUMENT_BYTES};
use crate::error::{Error, Result, fail};
use crate::hashing::Sha256;
use crate::meter::Meter;
use crate::order::{Image, Layer, Object, Piece};
use crate::web::{Resource, header, persist, refusal};

const HUB: &str = "docker.io";

const ACCEPT: (&str, &str) = (
    "accept",
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.docker.distribution.manifest.v2+json, */*",
);

/// `docker://[HOST/]NAME[:TAG][@DIGEST]`.
pub(super) struct Reference {
    host: String,
    name: String,
    tag: String,
    digest: Option<Sha256>,
}

impl Reference {
    pub(super) fn parse(text: &str) -> Result<Reference> {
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

pub(crate) struct Registry {
    reference: Reference,
    repository: Url,
    /// The user's credentials.
    login: Option<String>,
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

impl Registry {
    pub(crate) fn open(reference: &str, login: Option<String>) -> Result<Registry> {
        let reference = Reference::parse(reference)?;
        let host = if reference.host == HUB { "registry-1.docker.io" } else { &reference.host };
        let at = |scheme| Url::parse(&format!("{scheme}://{host}/v2/{}/", reference.name));
        let plain = Resource { url: at("http")?.join("/v2/")?, authorization: None };
        // As Docker does, accept a registry without TLS on the same machine.
        let is_plain = matches!(plain.url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"))
            && plain.get(&[]).is_ok_and(|it| it.status() != 400);
        Ok(Registry { repository: at(if is_plain { "http" } else { "https" })?, reference, login })
    }

    pub(crate) fn image(&self) -> Result<Image> {
        let Reference { tag, digest, .. } = &self.reference;
        let version = digest.as_ref().map_or(tag.clone(), Sha256::to_string);
        let first = self.read(&format!("manifests/{version}"))?;
        digest.iter().try_for_each(|it| it.verify(&first[..]))?;
        manifest::resolve(&first, manifest::processor(), |kind, it| {
            self.read(&format!("{kind}/{it}"))
        })
    }

    pub(crate) fn download(&self, layer: &Layer, to: &Path, meter: &Meter) -> Result<()> {
        let digest = Sha256::try_from(layer.blob.clone()).map_err(Error::Failed)?;
        let piece = Piece {
            object: Object { length: Some(layer.length), ..Object::default() },
            range: None,
        };
        self.resource(&format!("blobs/{digest}"))?.download(&piece, Some(&digest), to, meter)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>> {
        document(&self.resource(path)?).map_err(|error| error.at(path))
    }

    /// Returns a path of the repository, with the credentials that the registry asks for. It asks
    /// with `HEAD`, which does not count as a pull.
    fn resource(&self, path: &str) -> Result<Resource> {
        let url = self.repository.join(path)?;
        let response = persist(|| {
            let response =
                crate::web::AGENT.head(url.as_str()).header(ACCEPT.0, ACCEPT.1).call()?;
            if matches!(response.status().as_u16(), 429 | 500 | 502..) {
                Err(refusal(&response))
            } else {
                Ok(response)
            }
        })?;
        let challenge = header(&response, "www-authenticate").and_then(|it| it.split_once(' '));
        let authorization = match challenge.filter(|it| it.0.eq_ignore_ascii_case("bearer")) {
            Some((_, fields)) => Some(self.token(fields).map_err(|it| it.at("cannot log in"))?),
            None => self.login.clone(),
        };
        Ok(Resource { url, authorization })
    }

    fn token(&self, challenge: &str) -> Result<String> {
        let field = |name| challenge.split_once(name)?.1.split('"').next();
        let mut url = Url::parse(field("realm=\"").unwrap_or_default())?;
        if url.scheme() != "https" && self.repository.scheme() == "https" {
            fail!("the registry asks for a login without TLS");
        }
        let scope = format!("repository:{}:pull", self.reference.name);
        let service = field("service=\"").map(|it| ("service", it));
        url.query_pairs_mut()
            .extend_pairs(service)
            .append_pair("scope", field("scope=\"").unwrap_or(&scope));
        let reply = document(&Resource { url, authorization: self.login.clone() })?;
        match serde_json::from_slice(&reply).ok().and_then(|it: Token| it.token.or(it.access_token))
        {
            Some(token) => Ok(format!("Bearer {token}")),
            None => fail!("the registry sends no token"),
        }
    }
}

fn document(resource: &Resource) -> Result<Vec<u8>> {
    persist(|| {
        let response = resource.get(&[ACCEPT])?;
        match response.status().as_u16() {
            200 => {
                Ok(response.into_body().into_with_config().limit(DOCUMENT_BYTES).read_to_vec()?)
            }
            404 => fail!("the registry has no such image or tag"),
            401 | 403 => fail!(
                "{}: the credentials are wrong, or the image does not exist",
                response.status()
            ),
            _ => Err(refusal(&response)),
        }
    })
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
