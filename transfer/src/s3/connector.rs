//! Carries the requests of `object_store` over the blocking client of `web.rs`.
//!
//! Each request has a thread of its own, so it may block. A response is read whole, so the library
//! repeats one that breaks off.

use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::{Method, Request};

use crate::web::{AGENT, Setback, header, save};

/// The longest response that is not an object.
const RESPONSE_BYTES: u64 = 64 << 20;

/// The file for the content of a successful response. The library then gets an empty one.
#[derive(Clone)]
pub(super) struct Destination(pub(super) PathBuf);

#[derive(Clone, Debug, Default)]
pub(super) struct Connector {
    /// The region of the bucket, once a server has refused a request for another.
    pub(super) region: Arc<OnceLock<String>>,
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.exchange(Request::from_parts(parts, &body[..])).map_err(|setback| match setback {
            // Every request of a transfer may be repeated.
            Setback::Passing(text) => HttpError::new_boxed(HttpErrorKind::Request, text.into()),
            Setback::Lasting(it) => {
                HttpError::new_boxed(HttpErrorKind::Unknown, it.to_string().into())
            }
        })
    }
}

impl Connector {
    fn exchange(&self, request: Request<&[u8]>) -> Result<HttpResponse, Setback> {
        let wants_range = request.headers().contains_key("range");
        let destination = request.extensions().get::<Destination>().cloned();
        let response = match *request.method() {
            Method::PUT | Method::POST => AGENT.run(request)?,
            _ => AGENT.run(request.map(drop))?,
        };
        if matches!(response.status().as_u16(), 301 | 307 | 400)
            && let Some(region) = header(&response, "x-amz-bucket-region")
            && region.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
        {
            self.region.get_or_init(|| region.to_owned());
        }
        let (parts, body) = response.into_parts();
        let mut bytes = Vec::new();
        match destination.filter(|_| parts.status.is_success()) {
            _ if wants_range && parts.status == 200 => {}
            Some(Destination(path)) => save(body.into_reader(), &mut File::create(path)?)?,
            None => bytes = body.into_with_config().limit(RESPONSE_BYTES).read_to_vec()?,
        }
        Ok(HttpResponse::from_parts(parts, bytes.into()))
    }
}
