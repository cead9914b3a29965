//! Carries the requests of `object_store` over the client of `http.rs`, and keeps the facts of the
//! responses that the library drops. Each request has a thread of its own, so it may block.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use base64::Engine;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::Bytes;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use remuda::remote::error::{Error, fail};
use remuda::remote::order::{CHANGED, Object, quoted};

use crate::http::{self, ERROR_BYTES, Response, field};
use crate::meter::Meter;
use crate::patience::Setback;

/// The longest response that is not an object.
const RESPONSE_BYTES: u64 = 64 << 20;

/// The starts of the codes by which servers say that they no longer have an upload.
const STALE: [&str; 4] = ["NoSuch", "NotFound", "InvalidPart", "InvalidArgument"];

/// True once a server has answered a write with such a code.
pub(crate) static IS_STALE: AtomicBool = AtomicBool::new(false);

/// The file to which the content of a successful response is added. The library gets an empty one.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) file: Arc<File>,
    pub(super) object: Object,
    /// The first byte, if the request has a range.
    pub(super) start: Option<u64>,
}

/// The answer to whether a page of a listing says that more follow.
#[derive(Clone, Default)]
pub(super) struct IsTruncated(pub(super) Arc<AtomicBool>);

#[derive(Clone, Debug, Default)]
pub(super) struct Connector(pub(super) Arc<Findings>);

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The region of the bucket, once a server has refused a request for another.
    pub(super) region: OnceLock<String>,
    /// A remark on the first object that has come with an encoding.
    pub(super) note: OnceLock<String>,
    pub(super) may_not_list: AtomicBool,
    pub(super) credentials: OnceLock<AwsCredentialProvider>,
    /// True for a bucket with Object Lock.
    needs_checksums: AtomicBool,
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
        let request = Request::from_parts(parts, body.collect().await?.to_bytes());
        let provider = if request.method() == "PUT" { self.0.credentials.get() } else { None };
        let credential = match provider {
            Some(provider) => provider.get_credential().await.ok(),
            None => None,
        };
        self.0.exchange(request, credential.as_deref()).map_err(|setback| match setback {
            Setback::Passing(it) => HttpError::new(HttpErrorKind::Unknown, it),
            Setback::Lasting(it) => {
                HttpError::new_boxed(HttpErrorKind::Unknown, it.to_string().into())
            }
        })
    }
}

/// Adds the checksum that Object Lock needs. Amazon refuses it unless it is signed. The library's own
/// checksums would have to be declared when an upload begins, before any server has asked for one.
fn add_checksum(
    request: &mut Request<Bytes>,
    credential: Option<&AwsCredential>,
) -> Result<(), Setback> {
    let sum = base64::prelude::BASE64_STANDARD.encode(Md5::digest(request.body()));
    request.headers_mut().insert("content-md5", sum.parse().expect("Base64 is ASCII"));
    // It begins with `AWS4-HMAC-SHA256 Credential=ID/DATE/REGION/s3/aws4_request,`.
    let signature = request.headers_mut().remove("authorization");
    let scope = signature.as_ref().and_then(|signature| signature.to_str().ok()?.split(',').next());
    let region = scope.and_then(|scope| scope.rsplit('/').nth(2));
    if let Some((credential, region)) = credential.zip(region) {
        let mut signed = request.clone().map(Into::into);
        let authorizer = AwsAuthorizer::new(credential, "s3", region);
        authorizer.try_authorize(&mut signed, None).map_err(|error| Error::caused_by(&error))?;
        *request.headers_mut() = signed.into_parts().0.headers;
    }
    Ok(())
}

impl Findings {
    fn exchange(
        &self,
        mut request: Request<Bytes>,
        credential: Option<&AwsCredential>,
    ) -> Result<HttpResponse, Setback> {
        let is_put = request.method() == "PUT";
        let has_checksum = self.needs_checksums.load(Ordering::Relaxed);
        if is_put && has_checksum {
            add_checksum(&mut request, credential)?;
        }
        let mut response = http::send(request.clone())?;
        let is_success = response.0.status().is_success();
        let bytes = match request.extensions().get::<Destination>() {
            _ if !is_success => response.bytes(ERROR_BYTES).unwrap_or_default(),
            Some(to) => self.save(&mut response, to).map(|()| Vec::new())?,
            None => response.bytes(RESPONSE_BYTES)?,
        };
        let text = String::from_utf8_lossy(&bytes);
        let code = field(&text, "Code");
        if is_put && !has_checksum && matches!(code, Some("InvalidRequest" | "MissingContentMD5")) {
            self.needs_checksums.store(true, Ordering::Relaxed);
            return self.exchange(request, credential);
        }
        let is_stale = code.is_some_and(|code| STALE.iter().any(|it| code.starts_with(it)));
        IS_STALE.fetch_or(is_stale && (is_put || request.method() == "POST"), Ordering::Relaxed);
        // The completion of an upload may fail after its status 200.
        if (!is_success || code.is_some())
            && let passing @ Setback::Passing(_) = response.refusal_with(&text)
        {
            return Err(passing);
        }
        if let Some(IsTruncated(is_truncated)) = request.extensions().get() {
            is_truncated.store(
                field(&text, "IsTruncated").is_some_and(|it| it.eq_ignore_ascii_case("true")),
                Ordering::Relaxed,
            );
            self.may_not_list.store(code == Some("AccessDenied"), Ordering::Relaxed);
        }
        if matches!(response.status(), 301 | 307 | 400)
            && let Some(region) = response.header("x-amz-bucket-region")
            && region.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
        {
            self.region.get_or_init(|| region.to_owned());
        }
        let mut whole = HttpResponse::new(bytes.into());
        *whole.status_mut() = response.0.status();
        // The library fails on metadata that is not ASCII.
        let headers = response.0.headers().iter().filter(|it| it.1.to_str().is_ok());
        whole.headers_mut().extend(headers.map(|(name, value)| (name.clone(), value.clone())));
        Ok(whole)
    }

    fn save(&self, response: &mut Response, to: &Destination) -> Result<(), Setback> {
        let Object { key, length, tag } = &to.object;
        if to.start.is_some() && response.range().map(|it| it.0) != to.start {
            fail!("the server sends another range than the requested one");
        } else if tag.is_some() && response.header("etag").map(quoted) != *tag {
            // A server may ignore `If-Match`.
            fail!("{CHANGED}");
        }
        response.encoding_note().map(|it| self.note.get_or_init(|| format!("{key}: {it}")));
        response.save(&mut &*to.file, length.unwrap_or(0), &Meter::default())
    }
}
