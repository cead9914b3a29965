//! Makes single requests, through the machine's proxies. Each blocks, and times out only on silence.

mod trust;

use std::convert::Infallible;
use std::io::{self, Write};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use hyper::body::{Body, Bytes, Frame, SizeHint};
use node::display::span;
use proto::time::Duration;
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::order::CHANGED;
use tokio::runtime::Runtime;

use crate::meter::Meter;
use crate::patience::{HAS_ANSWERED, Passing, Setback, TIMEOUT};

/// The most bytes of an error's body that are read.
pub(crate) const ERROR_BYTES: u64 = 16 << 10;

/// An upload counts as silent if it has not sent this much within the timeout.
const STEP_BYTES: usize = 64 << 10;

/// True once a server has refused a request in a way that other credentials may change.
pub(crate) static WAS_REFUSED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Each thread drives its own connections, so no byte passes from thread to thread.
    static SESSION: Result<(reqwest::Client, Runtime)> = open();
}

fn open() -> Result<(reqwest::Client, Runtime)> {
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(trust::SETTINGS.clone())
        .user_agent(concat!("remuda/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none());
    let client = builder.build().map_err(|it| Error::caused_by(&it))?;
    Ok((client, tokio::runtime::Builder::new_current_thread().enable_all().build()?))
}

/// Waits for a step of a request, as long as it sets `has_moved` in each timeout.
fn wait<T>(
    has_moved: &AtomicBool,
    step: impl AsyncFnOnce(&reqwest::Client) -> reqwest::Result<T>,
) -> Result<T, Setback> {
    SESSION.with(|session| {
        let (client, runtime) = session.as_ref().map_err(|it| Error::Failed(it.to_string()))?;
        runtime.block_on(async {
            let mut step = pin!(step(client));
            loop {
                match tokio::time::timeout(TIMEOUT.to_std(), &mut step).await {
                    Ok(result) => return result.map_err(|it| setback(&it.without_url())),
                    Err(_) if has_moved.swap(false, Ordering::Relaxed) => {}
                    Err(_) => {
                        return Err(Setback::passing(format!(
                            "the server was silent for {}",
                            span(*TIMEOUT)
                        )));
                    }
                }
            }
        })
    })
}

fn setback(error: &reqwest::Error) -> Setback {
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) =
        cause.downcast_ref::<io::Error>().and_then(|it| Some(it.get_ref()? as _)).or(cause.source())
    {
        cause = inner;
    }
    match cause.downcast_ref::<rustls::Error>() {
        Some(it) if error.is_connect() => {
            let hint = "SSL_CERT_FILE on the workers names the certificates to trust";
            Error::Failed(format!("TLS failed: {it}; {hint}")).into()
        }
        _ if error.is_builder() => Error::Failed(cause.to_string()).into(),
        _ => Setback::passing(node::log::chain(error)),
    }
}

/// The rest of a request's body.
struct Upload(Bytes, Arc<AtomicBool>);

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.1.store(true, Ordering::Relaxed);
        let count = self.0.len().min(STEP_BYTES);
        Poll::Ready((count > 0).then(|| Ok(Frame::data(self.0.split_to(count)))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.len() as u64)
    }
}

pub(crate) fn send(request: hyper::Request<Bytes>) -> Result<Response, Setback> {
    let ((head, body), has_moved) = (request.into_parts(), Arc::<AtomicBool>::default());
    let response = wait(&has_moved, async |client| {
        let has_body = matches!(head.method.as_str(), "PUT" | "POST");
        let mut request =
            client.request(head.method, head.uri.to_string()).header("accept-encoding", "identity");
        if has_body {
            request = request
                .header("content-length", body.len())
                .body(reqwest::Body::wrap(Upload(body, has_moved.clone())));
        }
        request.headers(head.headers).send().await
    })?;
    HAS_ANSWERED.store(true, Ordering::Relaxed);
    Ok(Response(response))
}

/// A response whose body is still to be read, on the thread that has asked.
pub(crate) struct Response(pub(crate) reqwest::Response);

impl Response {
    pub(crate) fn status(&self) -> u16 {
        self.0.status().as_u16()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.0.headers().get(name)?.to_str().ok()
    }

    /// Returns the first byte of a partial response, and the length of the whole if it is known.
    pub(crate) fn range(&self) -> Option<(u64, Option<u64>)> {
        let (start, rest) =
            self.header("content-range")?.strip_prefix("bytes ")?.split_once('-')?;
        Some((start.parse().ok()?, rest.split_once('/')?.1.parse().ok()))
    }

    pub(crate) fn encoding_note(&self) -> Option<String> {
        let encoding = self
            .header("content-encoding")
            .filter(|it| !["", "identity", "aws-chunked"].contains(it));
        encoding.map(|it| format!("the server sends it as {it}, and it is stored so"))
    }

    /// Writes the body. It stops soon after `most` bytes.
    pub(crate) fn save(
        &mut self,
        to: &mut impl Write,
        most: u64,
        meter: &Meter,
    ) -> Result<(), Setback> {
        let mut count = 0;
        while count <= most
            && let Some(bytes) = wait(&AtomicBool::default(), async |_| self.0.chunk().await)?
        {
            to.write_all(&bytes)?;
            count += bytes.len() as u64;
            meter.add(bytes.len() as u64);
        }
        Ok(())
    }

    pub(crate) fn bytes(&mut self, most: u64) -> Result<Vec<u8>, Setback> {
        let mut bytes = Vec::new();
        self.save(&mut bytes, most, &Meter::default())?;
        if bytes.len() as u64 > most {
            fail!("the server's answer has more than {most} bytes");
        }
        Ok(bytes)
    }

    /// Classifies a response with an unexpected status.
    pub(crate) fn refusal(mut self) -> Setback {
        let body = self.bytes(ERROR_BYTES).unwrap_or_default();
        self.refusal_with(&String::from_utf8_lossy(&body))
    }

    pub(crate) fn refusal_with(&self, body: &str) -> Setback {
        let text = format!("the server answers {}", self.0.status());
        let said = Passing {
            text,
            words: words_of(body),
            retry_after: self.retry_after().unwrap_or_default(),
        };
        WAS_REFUSED.fetch_or(matches!(self.status(), 400..=404), Ordering::Relaxed);
        match (self.status(), field(body, "Code")) {
            (408 | 429 | 500 | 502..=504 | 520.., _)
            | (
                _,
                Some(
                    "RequestTimeout" | "SlowDown" | "InternalError" | "OperationAborted"
                    | "IncompleteBody",
                ),
            ) => Setback::Passing(said),
            (403, _) if said.retry_after > Duration::ZERO => Setback::Passing(said),
            (412, _) => Error::Failed(CHANGED.into()).into(),
            _ => Error::Failed(said.to_string()).into(),
        }
    }

    fn retry_after(&self) -> Option<Duration> {
        let date = |name| httpdate::parse_http_date(self.header(name)?).ok();
        let seconds = self.header("retry-after")?.trim().parse::<u32>().ok();
        seconds.map(|it| Duration::from_secs(it.into())).or_else(|| {
            let now =
                date("date").unwrap_or(std::time::UNIX_EPOCH + node::clock::time_of_day().to_std());
            date("retry-after")?.duration_since(now).ok().map(Duration::from_std)
        })
    }
}

/// Returns the text of the first element of XML with this name.
pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split_once(&format!("<{name}>"))?.1.split('<').next().map(str::trim)
}

/// Keeps only the code and the message of a server's error. The rest may repeat keys and tokens.
pub(crate) fn words_of(body: &str) -> String {
    let json: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    let places =
        ["/errors/0/message", "/error/message", "/message", "/details", "/detail", "/error"];
    let plain = places
        .iter()
        .find_map(|it| json.pointer(it)?.as_str())
        .or(field(body, "title"))
        .or(body.split('<').next());
    let words = match field(body, "Code") {
        Some(code) => format!("{code}: {}", field(body, "Message").unwrap_or_default()),
        None => format!("{:.300}", plain.unwrap_or_default().trim()),
    };
    words.replace(char::is_control, " ")
}
