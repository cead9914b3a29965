//! Reads images from a registry.

use std::cell::RefCell;
use std::path::Path;

use remuda::remote::error::{Error, Result, fail};
use remuda::remote::hashing::Sha256;
use remuda::remote::image::manifest::{self, DOCUMENT_BYTES};
use remuda::remote::image::reference::{HUB, Reference};
use remuda::remote::order::{Image, Layer, Object, Piece};
use serde::Deserialize;
use url::Url;

use crate::http::Response;
use crate::meter::Meter;
use crate::patience::{Setback, TIMEOUT, persist};
use crate::web::{Download, Headers, Login, follow};

const ACCEPT: (&str, &str) = (
    "accept",
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, \
     application/vnd.docker.distribution.manifest.v2+json, */*",
);

pub(crate) struct Registry {
    reference: Reference,
    repository: Url,
    /// The user's credentials.
    login: Option<String>,
    /// The token or the credentials that the registry has last asked for.
    accepted: RefCell<Login>,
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
        let plain = at("http")?.join("/v2/")?;
        // As Docker does, accept a registry without TLS on the same machine.
        let is_plain = matches!(plain.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"))
            && persist(|| match follow("GET", &plain, &None, &[]) {
                Err(down)
                    if node::network::connect_once(&format!("tcp://{host}"), *TIMEOUT).is_err()
                        && plain.port().is_some() =>
                {
                    Err(down)
                }
                answer => Ok(answer.is_ok_and(|it| it.status() != 400)),
            })?;
        Ok(Registry {
            repository: at(if is_plain { "http" } else { "https" })?,
            reference,
            login,
            accepted: RefCell::default(),
        })
    }

    /// Returns the digest of the tag, if the registry tells it. `HEAD` does not count as a pull.
    pub(crate) fn identify(&self) -> Result<Option<Sha256>> {
        persist(|| {
            let response =
                self.ask("HEAD", &format!("manifests/{}", self.reference.tag), &[ACCEPT]);
            let setback = match response {
                Ok(it) if it.status() == 200 => {
                    return Ok(it
                        .header("docker-content-digest")
                        .and_then(|it| it.to_owned().try_into().ok()));
                }
                // Only the answer to a `GET` has the registry's reason.
                Ok(it) if it.status() < 502 => return Ok(None),
                Ok(it) => it.refusal(),
                Err(setback) => setback,
            };
            if let Setback::Lasting(_) = setback { Ok(None) } else { Err(setback) }
        })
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
        let get = &|headers: Headers<'_>| self.ask("GET", &format!("blobs/{digest}"), headers);
        Download { get, piece: &piece, sha256: Some(&digest), meter }.into_file(to)
    }

    fn read(&self, path: &str) -> Result<Vec<u8>> {
        persist(|| document(self.ask("GET", path, &[ACCEPT])?)).map_err(|error| error.at(path))
    }

    /// Makes a request, and logs in whenever the registry asks for that. Tokens last only minutes.
    fn ask(&self, method: &str, path: &str, headers: Headers<'_>) -> Result<Response, Setback> {
        let url = self.repository.join(path).map_err(Error::from)?;
        let response = follow(method, &url, &self.accepted.borrow(), headers)?;
        let asker = response.0.url().origin();
        let login = if asker == url.origin() { self.login.clone() } else { None };
        let challenge = response.header("www-authenticate").and_then(|it| it.split_once(' '));
        let authorization = match (
            response.status(),
            challenge.filter(|it| it.0.eq_ignore_ascii_case("bearer")),
            login,
        ) {
            (401 | 403, Some((_, fields)), login) => self.token(fields, login)?,
            (401 | 403 | 404, _, Some(login)) if self.accepted.borrow().is_none() => login,
            _ => return Ok(response),
        };
        self.accepted.replace(Some((asker, authorization)));
        follow(method, &url, &self.accepted.borrow(), headers)
    }

    fn token(&self, challenge: &str, login: Option<String>) -> Result<String, Setback> {
        let field = |name| challenge.split_once(name)?.1.split('"').next();
        let mut url = Url::parse(field("realm=\"").unwrap_or_default()).map_err(Error::from)?;
        if url.scheme() != "https" && self.repository.scheme() == "https" {
            fail!("the registry asks for a login without TLS");
        }
        let scope = format!("repository:{}:pull", self.reference.name);
        let service = field("service=\"").map(|it| ("service", it));
        url.query_pairs_mut()
            .extend_pairs(service)
            .append_pair("scope", field("scope=\"").unwrap_or(&scope));
        let reply = document(follow("GET", &url, &login.map(|it| (url.origin(), it)), &[])?)?;
        match serde_json::from_slice(&reply).ok().and_then(|it: Token| it.token.or(it.access_token))
        {
            Some(token) => Ok(format!("Bearer {token}")),
            None => fail!("the registry sends no token"),
        }
    }
}

fn document(mut response: Response) -> Result<Vec<u8>, Setback> {
    let meaning = match response.status() {
        200 => return response.bytes(DOCUMENT_BYTES),
        404 => "the registry has no such image or tag",
        401 | 403 => "the credentials are wrong, or the image does not exist",
        _ => return Err(response.refusal()),
    };
    Err(match response.refusal() {
        Setback::Lasting(error) => error.at(meaning).into(),
        passing => passing,
    })
}
