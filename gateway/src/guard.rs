//! Keeps other sites out: checks the host and origin of requests, and restricts what a browser may do
//! with an answer.

use std::str::FromStr;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use crate::problem::{Code, Result};

const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

const URL_HINT: &str = "name the server's address: --url for a dashboard, `url` in [gateway]";

/// The address under which clients reach the server.
#[derive(Clone, Debug)]
pub struct PublicUrl {
    /// The URL, which ends with a slash.
    pub(crate) text: String,
    authority: Authority,
    has_path: bool,
}

impl PublicUrl {
    /// Returns true if it has a path. Other pages of that host can then read the login.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.has_path
    }
}

/// Returns true if `name` is that of a Service in Kubernetes, and `host` is another of its names.
fn is_same_service(name: &str, host: &str) -> bool {
    name.ends_with(".svc") && format!("{name}.cluster.local.").starts_with(&format!("{host}."))
}

impl FromStr for PublicUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<PublicUrl, &'static str> {
        let is_plain = |it: &Uri| {
            matches!(it.scheme_str(), Some("http" | "https")) && !text.contains(['?', '#'])
        };
        let uri = text.parse::<Uri>().ok().filter(is_plain);
        let found = uri.and_then(|it| Some((it.authority()?.clone(), it.path() != "/")));
        let (authority, has_path) =
            found.ok_or("expected a URL such as https://example.org/remuda/")?;
        Ok(PublicUrl { text: format!("{}/", text.trim_end_matches('/')), authority, has_path })
    }
}

/// Refuses a request for another host, as DNS rebinding causes, and one from a page of another origin.
pub(crate) fn check(headers: &HeaderMap, url: Option<&PublicUrl>) -> Result<()> {
    let text =
        |name| headers.get(name).map(|it: &HeaderValue| String::from_utf8_lossy(it.as_bytes()));
    let host = text(header::HOST).unwrap_or_default();
    // A tunnel may have any port. Only a name can be rebound, so every IP address is accepted.
    let is_ours = |it: &Authority| {
        let mut names = ["localhost"].into_iter().chain(url.map(|it| it.authority.host()));
        names.any(|name| name.eq_ignore_ascii_case(it.host()) || is_same_service(name, it.host()))
            || it.host().trim_matches(['[', ']']).parse::<core::net::IpAddr>().is_ok()
    };
    let Some(host) = host.parse::<Authority>().ok().filter(is_ours) else {
        let problem =
            Code::NotAllowed.because(format!("this server does not serve the host {host:?}"));
        return Err(problem.hint(URL_HINT));
    };
    let is_same = |origin: &str| {
        let origin = origin.parse::<Uri>().ok().and_then(|it| it.authority().cloned());
        origin.is_some_and(|it| it == host || url.is_some_and(|url| it == url.authority))
    };
    match text(header::ORIGIN).filter(|it| !is_same(it)) {
        Some(origin) => Err(Code::NotAllowed
            .because(format!("pages of {origin:?} may not use this server"))
            .hint(URL_HINT)),
        None => Ok(()),
    }
}

/// Adds the headers that every answer has, unless it has its own.
pub(crate) fn protect(headers: &mut HeaderMap) {
    for (name, value) in HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}
