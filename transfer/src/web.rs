//! Downloads from web servers: follows redirects, resumes, and never mixes two versions.

use std::fs::File;
use std::io::Seek;
use std::path::Path;

use parking_lot::Mutex;
use proto::digest::Digest;
use proto::status::BlockKind;
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::hashing::Sha256;
use remuda::remote::order::{CHANGED, Listing, Object, Piece};
use url::{Origin, Position, Url};

use crate::http::{self, Response};
use crate::meter::Meter;
use crate::patience::{Setback, persist, persist_with};

const REDIRECTS: usize = 10;

/// Parts of the names by which a query shows that it is new for each request.
const SIGNATURES: [&str; 4] = ["sig", "token", "expires", "jwt"];

pub(crate) type Headers<'a> = &'a [(&'a str, &'a str)];

/// The header `Authorization`, and the only server that gets it.
pub(crate) type Login = Option<(Origin, String)>;

/// Makes a request, and follows its redirects. Cookies last as long as these.
pub(crate) fn follow(
    method: &str,
    url: &Url,
    login: &Login,
    headers: Headers<'_>,
) -> Result<Response, Setback> {
    let mut url = url.clone();
    let mut cookies = Vec::<(Origin, String)>::new();
    for _ in 0..=REDIRECTS {
        let is_own = |it: &&(Origin, String)| it.0 == url.origin();
        let cookie =
            Vec::from_iter(cookies.iter().rev().filter(is_own).map(|it| &*it.1)).join("; ");
        let login = login.iter().filter(is_own).map(|it| ("authorization", &*it.1));
        let all = headers
            .iter()
            .copied()
            .chain(login)
            .chain((!cookie.is_empty()).then_some(("cookie", &*cookie)));
        let request = hyper::Request::builder().method(method).uri(url.as_str());
        let request = all.fold(request, |to, it| to.header(it.0, it.1));
        let response =
            http::send(request.body(Default::default()).map_err(|it| Error::caused_by(&it))?)?;
        let given = response.0.headers();
        if !response.0.status().is_redirection() {
            return Ok(response);
        }
        let Some(next) = given.get("location") else {
            return Ok(response);
        };
        let next = url.join(&String::from_utf8_lossy(next.as_bytes())).map_err(Error::from)?;
        if next.scheme() != "https" && next.scheme() != url.scheme() {
            fail!("the server redirects to {}, which is not encrypted", next.scheme());
        }
        let new =
            given.get_all("set-cookie").iter().filter_map(|it| it.to_str().ok()?.split(';').next());
        cookies.extend(new.map(|it| (url.origin(), it.to_owned())));
        url = next;
    }
    fail!("the server redirects more than {REDIRECTS} times")
}

fn strong_tag(response: &Response) -> Option<&str> {
    response.header("etag").filter(|it| !it.starts_with("W/"))
}

/// A file on a web server.
pub(crate) struct Resource {
    url: Url,
    login: Login,
    /// The end of its redirects. The first server is often the one that limits requests.
    target: Mutex<Option<Url>>,
}

impl Resource {
    pub(crate) fn new(url: Url, authorization: Option<String>) -> Resource {
        Resource {
            login: authorization.map(|it| (url.origin(), it)),
            url,
            target: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, headers: Headers<'_>) -> Result<Response, Setback> {
        let lock = || self.target.lock();
        let mut target = lock();
        if let Some(url) = target.clone() {
            drop(target);
            match follow("GET", &url, &self.login, headers) {
                Ok(found) if matches!(found.status(), 206 | 429 | 503) => return Ok(found),
                other if url == self.url => return other,
                // Its signature may have expired.
                _ => target = lock(),
            }
        }
        let response = follow("GET", &self.url, &self.login, headers);
        *target = Some(response.as_ref().map_or(&self.url, |it| it.0.url()).clone());
        response
    }

    /// Describes the file. This asks for its first byte, because signed URLs refuse `HEAD`.
    pub(crate) fn list(&self) -> Result<Listing> {
        persist(|| {
            let response = self.get(&[("range", "bytes=0-0")])?;
            let length = match response.status() {
                200 => response.0.content_length(),
                206 => response.range().and_then(|it| it.1),
                // An empty file has no first byte.
                416 => None,
                _ => return Err(response.refusal()),
            };
            let tag = strong_tag(&response).map(str::to_owned);
            Ok(Listing {
                has_ranges: response.status() == 206 && tag.is_some(),
                objects: vec![Object { key: self.target_key(response.0.url()), length, tag }],
                prefix: None,
                note: self.page_note(&response).or(response.encoding_note()),
            })
        })
    }

    /// Names the file to which redirects have led, because an ETag tells only its versions apart.
    fn target_key(&self, target: &Url) -> String {
        let is_signature =
            |name: &str| SIGNATURES.iter().any(|it| name.to_lowercase().contains(it));
        let is_signed = target.query_pairs().any(|(name, _)| is_signature(&name));
        let end = if is_signed { Position::AfterPath } else { Position::AfterQuery };
        match *target == self.url {
            true => String::new(),
            // The URL may open the file to anybody who reads the job.
            false => Digest::of(BlockKind::Content, target[..end].as_bytes()).file_id().to_string(),
        }
    }

    fn page_note(&self, response: &Response) -> Option<String> {
        let is_page = response.header("content-type")?.to_lowercase().contains("html")
            && response.status() != 416;
        let is_meant = ["html", ".htm", "/"].iter().any(|it| self.url.path().ends_with(it));
        let host = response.0.url().host_str()?;
        (is_page && !is_meant).then(|| {
            format!(
                "{host} sends a web page (HTML), such as one to log in; check that this is the data"
            )
        })
    }
}

/// The download of one piece.
pub(crate) struct Download<'a> {
    pub(crate) get: &'a dyn Fn(Headers<'_>) -> Result<Response, Setback>,
    pub(crate) piece: &'a Piece,
    pub(crate) sha256: Option<&'a Sha256>,
    pub(crate) meter: &'a Meter,
}

/// What identifies the content of a file that has no strong ETag.
struct Version {
    date: String,
    weak_tag: Option<String>,
}

impl Version {
    fn of(response: &Response) -> Option<Version> {
        // A file may change twice within the second in which it is sent.
        let date =
            response.header("last-modified").filter(|it| Some(*it) != response.header("date"))?;
        Some(Version { date: date.to_owned(), weak_tag: response.header("etag").map(Into::into) })
    }

    fn differs_from(&self, response: &Response) -> bool {
        let tags = self.weak_tag.as_deref().zip(response.header("etag"));
        response.header("last-modified").is_some_and(|it| it != self.date)
            || tags.is_some_and(|(old, new)| {
                old.trim_start_matches("W/") != new.trim_start_matches("W/")
            })
    }
}

impl Download<'_> {
    pub(crate) fn into_file(self, to: &Path) -> Result<()> {
        let file = File::create(to)?;
        let mut begun = None;
        let is_pinned = self.piece.object.tag.is_some() || self.sha256.is_some();
        let position = || (&file).stream_position().unwrap_or(0);
        persist_with(position, || {
            begun.take_if(|_| is_pinned);
            if !is_pinned && begun.is_none() || Some(position()) == self.piece.length() {
                (&file).rewind()?;
            }
            self.rest(&file, &mut begun)
        })?;
        self.sha256.map_or(Ok(()), |it| it.verify(File::open(to)?))
    }

    /// `begun` is the version whose start the file has.
    fn rest(&self, mut file: &File, begun: &mut Option<Version>) -> Result<(), Setback> {
        let Download { get, piece: piece @ Piece { object, range }, .. } = self;
        let start = range.as_ref().map_or(0, |it| it.start) + file.stream_position()?;
        let last = range.as_ref().map(|it| (it.end - 1).to_string()).unwrap_or_default();
        let wanted = format!("bytes={start}-{last}");
        let tag = object.tag.as_deref();
        let mut headers = Vec::from_iter(tag.map(|it| ("if-match", it)));
        if range.is_some() || start > 0 {
            headers.extend(
                [("range", &*wanted)]
                    .into_iter()
                    .chain(begun.as_ref().map(|it| ("if-range", &*it.date))),
            );
        }
        let mut response = match get(&headers)? {
            // After a redirect, the ETag is that of the last server, and the first may refuse it.
            refused if refused.status() == 412 && tag.is_some() => get(&headers[1..])?,
            response => response,
        };
        match response.status() {
            200 | 206 if tag.is_some() && strong_tag(&response) != tag => fail!("{CHANGED}"),
            200 if range.is_none() => {
                *begun = Version::of(&response);
                file.rewind()?;
            }
            206 if begun.as_ref().is_some_and(|it| it.differs_from(&response)) => {
                fail!("{CHANGED}")
            }
            206 if response.range().is_some_and(|it| it.0 == start) => {}
            200 | 206 => fail!("the server sends another range than the requested one"),
            _ => return Err(response.refusal()),
        }
        response.save(
            &mut file,
            piece.length().unwrap_or(proto::limits::FILE_BYTES),
            self.meter,
        )?;
        let length = file.stream_position()?;
        file.set_len(length)?;
        match piece.length().or(response.range().and_then(|it| it.1)).filter(|it| *it != length) {
            Some(wanted)
                if wanted < length
                    || response.status() == 200 && response.header("content-length").is_some() =>
            {
                fail!("{CHANGED}")
            }
            Some(wanted) => Err(Setback::passing(format!("got {length} of {wanted} bytes"))),
            None => Ok(()),
        }
    }
}
