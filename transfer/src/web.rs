//! Downloads from web servers: follows redirects, tries again, and never mixes two versions.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use proto::description::TRANSFER_TIMEOUT_VARIABLE;
use ureq::tls::{Certificate, TlsConfig};
use url::Url;

use crate::error::{Error, Result, fail};
use crate::hashing::Sha256;
use crate::meter::{Meter, Metered};
use crate::order::{Listing, Object, Piece};

pub(crate) type Response = ureq::http::Response<ureq::Body>;

/// The requests of one task at a time.
pub(crate) const CONNECTIONS: usize = 8;

/// How often a failed request is repeated. The pause doubles each time.
pub(crate) const RETRIES: u32 = 5;

const REDIRECTS: usize = 10;

pub(crate) const CHANGED: &str = "it changed during the transfer: run the command again";

/// The longest silence of a server. A download that makes progress may take any time.
static TIMEOUT: LazyLock<Duration> = LazyLock::new(|| {
    let seconds = std::env::var(TRANSFER_TIMEOUT_VARIABLE).ok().and_then(|it| it.parse().ok());
    Duration::from_secs(seconds.filter(|it| *it > 0).unwrap_or(30))
});

/// The client of all requests. It trusts the machine's certificates.
pub(crate) static AGENT: LazyLock<ureq::Agent> = LazyLock::new(|| {
    let found = rustls_native_certs::load_native_certs().certs;
    let roots = found.iter().map(|it| Certificate::from_der(it).to_owned());
    #[expect(deprecated, reason = "see docs/decisions/cluster/gateway.md")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = TlsConfig::builder().root_certs(roots.into());
    ureq::Agent::config_builder()
        .tls_config(tls.unversioned_rustls_crypto_provider(provider).build())
        .user_agent(concat!("remuda/", env!("CARGO_PKG_VERSION")))
        .accept_encoding("identity")
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections_per_host(CONNECTIONS)
        .timeout_connect(Some(*TIMEOUT))
        .timeout_per_read(Some(*TIMEOUT))
        .timeout_per_write(Some(*TIMEOUT))
        .build()
        .into()
});

/// Returns the first pause before a repetition. All pauses together are half of the timeout.
pub(crate) fn first_pause() -> Duration {
    *TIMEOUT / (2 << RETRIES)
}

/// The failure of one try.
pub(crate) enum Setback {
    Passing(String),
    Lasting(Error),
}

impl From<Error> for Setback {
    fn from(error: Error) -> Setback {
        Setback::Lasting(error)
    }
}

impl From<io::Error> for Setback {
    fn from(error: io::Error) -> Setback {
        ureq::Error::from(error).into()
    }
}

impl From<ureq::Error> for Setback {
    fn from(error: ureq::Error) -> Setback {
        match error {
            ureq::Error::Timeout(_) => {
                Setback::Passing(format!("the server was silent for {} s", TIMEOUT.as_secs()))
            }
            ureq::Error::Io(it) if it.get_ref().is_some_and(|it| it.is::<rustls::Error>()) => {
                let hint = "SSL_CERT_FILE on the workers names the certificates to trust";
                Error::Failed(format!("TLS failed: {it}; {hint}")).into()
            }
            ureq::Error::Io(it) if it.kind() == ErrorKind::StorageFull => Error::from(it).into(),
            other => Setback::Passing(other.to_string()),
        }
    }
}

pub(crate) fn persist<T>(mut attempt: impl FnMut() -> Result<T, Setback>) -> Result<T> {
    let mut pauses = (0..RETRIES).map(|it| first_pause() * (1 << it));
    loop {
        match (attempt(), pauses.next()) {
            (Ok(value), _) => return Ok(value),
            (Err(Setback::Lasting(error)), _) => return Err(error),
            (Err(Setback::Passing(text)), None) => fail!("{text} (tried {} times)", RETRIES + 1),
            (Err(Setback::Passing(_)), Some(pause)) => std::thread::park_timeout(pause),
        }
    }
}

pub(crate) fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

pub(crate) fn save(body: impl Read, file: &mut File) -> io::Result<()> {
    io::copy(&mut BufReader::with_capacity(1 << 17, body), file).map(drop)
}

fn strong_tag(response: &Response) -> Option<String> {
    header(response, "etag").filter(|it| !it.starts_with("W/")).map(str::to_owned)
}

/// Returns the first byte of a partial response, and the length of the whole if it is known.
fn content_range(response: &Response) -> Option<(u64, Option<u64>)> {
    let (start, rest) =
        header(response, "content-range")?.strip_prefix("bytes ")?.split_once('-')?;
    Some((start.parse().ok()?, rest.split_once('/')?.1.parse().ok()))
}

/// Classifies a response with an unexpected status.
pub(crate) fn refusal(response: &Response) -> Setback {
    let text = format!("the server answers {}", response.status());
    match response.status().as_u16() {
        408 | 429 | 500.. => Setback::Passing(text),
        412 => Error::Failed(CHANGED.into()).into(),
        _ => Error::Failed(text).into(),
    }
}

/// A URL, and the credentials for its own server.
pub(crate) struct Resource {
    pub(crate) url: Url,
    pub(crate) authorization: Option<String>,
}

impl Resource {
    pub(crate) fn get(&self, headers: &[(&str, &str)]) -> Result<Response, Setback> {
        let mut url = self.url.clone();
        for _ in 0..=REDIRECTS {
            let own = self.authorization.as_deref().filter(|_| url.origin() == self.url.origin());
            let all = headers.iter().copied().chain(own.map(|it| ("authorization", it)));
            let request = all.fold(AGENT.get(url.as_str()), |to, it| to.header(it.0, it.1));
            let response = request.call()?;
            let next = response.headers().get("location");
            let Some(next) = next.filter(|_| response.status().is_redirection()) else {
                return Ok(response);
            };
            let next = url.join(&String::from_utf8_lossy(next.as_bytes())).map_err(Error::from)?;
            if next.scheme() != "https" && next.scheme() != url.scheme() {
                fail!("the server redirects to {}, which is not encrypted", next.scheme());
            }
            url = next;
        }
        fail!("the server redirects more than {REDIRECTS} times")
    }

    /// Describes the file. This asks for its first byte, because signed URLs refuse `HEAD`.
    pub(crate) fn list(&self) -> Result<Listing> {
        persist(|| {
            let response = self.get(&[("range", "bytes=0-0")])?;
            let length = match response.status().as_u16() {
                200 => response.body().content_length(),
                206 => content_range(&response).and_then(|it| it.1),
                // An empty file has no first byte.
                416 => None,
                _ => return Err(refusal(&response)),
            };
            let tag = strong_tag(&response);
            let encoding = header(&response, "content-encoding").filter(|it| *it != "identity");
            Ok(Listing {
                has_ranges: response.status() == 206 && tag.is_some(),
                objects: vec![Object { key: String::new(), length, tag }],
                prefix: None,
                note: encoding
                    .map(|it| format!("the server sends it as {it}, and it is stored so")),
            })
        })
    }

    /// Downloads a piece into a new file.
    pub(crate) fn download(
        &self,
        piece: &Piece,
        sha256: Option<&Sha256>,
        to: &Path,
        meter: &Meter,
    ) -> Result<()> {
        let mut file = File::create(to)?;
        let can_resume = piece.object.tag.is_some() || sha256.is_some();
        persist(|| {
            if !can_resume || Some(file.stream_position()?) == piece.length() {
                file.rewind()?;
            }
            self.download_rest(piece, &mut file, meter)
        })?;
        sha256.map_or(Ok(()), |it| it.verify(File::open(to)?))
    }

    fn download_rest(&self, piece: &Piece, file: &mut File, meter: &Meter) -> Result<(), Setback> {
        let Piece { object, range } = piece;
        let start = range.as_ref().map_or(0, |it| it.start) + file.stream_position()?;
        let last = range.as_ref().map(|it| (it.end - 1).to_string()).unwrap_or_default();
        let wanted = format!("bytes={start}-{last}");
        let mut headers = Vec::from_iter(object.tag.as_deref().map(|it| ("if-match", it)));
        headers.extend((range.is_some() || start > 0).then_some(("range", &*wanted)));
        let response = match self.get(&headers)? {
            // After a redirect, the ETag is that of the last server, and the first may refuse it.
            refused if refused.status() == 412 && object.tag.is_some() => {
                self.get(&headers[1..])?
            }
            response => response,
        };
        let (status, part) = (response.status().as_u16(), content_range(&response));
        match status {
            200 | 206 if object.tag.is_some() && strong_tag(&response) != object.tag => {
                fail!("{CHANGED}")
            }
            200 if range.is_none() => file.rewind()?,
            206 if part.is_some_and(|it| it.0 == start) => {}
            200 | 206 => fail!("the server sends another range than the requested one"),
            _ => return Err(refusal(&response)),
        }
        let most = piece.length().unwrap_or(proto::limits::FILE_BYTES).saturating_add(1);
        save(Metered(response.into_body().into_reader().take(most), meter), file)?;
        let length = file.stream_position()?;
        file.set_len(length)?;
        match piece.length().filter(|it| *it != length) {
            Some(wanted) if wanted < length => fail!("{CHANGED}"),
            Some(wanted) => Err(Setback::Passing(format!("got {length} of {wanted} bytes"))),
            None => Ok(()),
        }
    }
}
