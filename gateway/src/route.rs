//! An entry of the route table. Its types give both the parsing of requests and the OpenAPI document.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{Method, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::{Answer, Call};
use crate::problem::{Code, Result};

/// The right that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// None. The route checks the secret in its body.
    Open,
    /// A login.
    Read,
    /// A login, or a ticket for the path.
    Download,
    /// A login that may write.
    Write,
}

/// The way in which a route's work is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Equal requests share an answer, which may be five seconds old.
    Cached,
    /// Like `Cached`, on one of the few threads that may read much.
    Scan,
    /// Each request does its work.
    Fresh,
    /// Like `Fresh`, for a change that may wait for workers. It takes no thread of the views.
    Transfer,
}

pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) right: Right,
    /// The schema of the query, and those of a JSON body and a JSON answer.
    pub(crate) query: Option<fn() -> Schema>,
    pub(crate) body: Option<fn() -> Schema>,
    pub(crate) output: Output,
    pub(crate) work: Work,
}

#[derive(Clone, Copy)]
pub(crate) enum Output {
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Bytes of one of these media types.
    Other(&'static [&'static str]),
}

pub(crate) enum Work {
    /// Parses a request, does its work on a blocking thread, and returns the JSON of the answer.
    Json(Pace, Arc<JsonWork>),
    /// Reads the body and writes the answer by itself, at the pace of its client.
    Stream(Box<dyn Fn(Call, Request) -> Streaming + Send + Sync>),
}

type JsonWork = dyn Fn(&Call) -> Result<Bytes> + Send + Sync;
type Streaming = Pin<Box<dyn Future<Output = Result<Response>> + Send>>;

impl Route {
    /// Creates a route with JSON. A `GET` is cached and needs a login; all other methods count as
    /// changes. The input is the body for `POST` and `PUT`, and the query otherwise.
    pub(crate) fn new<
        I: DeserializeOwned + JsonSchema + 'static,
        O: Serialize + JsonSchema + 'static,
    >(
        request: &'static str,
        summary: &'static str,
        work: fn(&Call, I) -> Result<O>,
    ) -> Route {
        let (method, path, right) = parse(request);
        let has_body = has_body(&method);
        let run = move |call: &Call| {
            json(&work(call, if has_body { body_of(call) } else { call.parameters() }?)?)
        };
        let pace = if right == Right::Read { Pace::Cached } else { Pace::Fresh };
        let input: Option<fn() -> Schema> = Some(inline::<I>);
        let (query, body) = if has_body { (None, input) } else { (input, None) };
        let output = Output::json::<O>();
        let work = Work::Json(pace, Arc::new(run));
        Route { method, path, summary, right, query, body, output, work }
    }

    /// Creates a route that streams. The body of a `POST` or `PUT` is any bytes.
    pub(crate) fn stream<Q: DeserializeOwned + JsonSchema + 'static, F>(
        request: &'static str,
        summary: &'static str,
        output: Output,
        work: fn(Call, Q, Request) -> F,
    ) -> Route
    where
        F: Future<Output = Result<Response>> + Send + 'static,
    {
        let (method, path, right) = parse(request);
        let run = move |call: Call, request| -> Streaming {
            let begun = call.parameters().map(|query| work(call, query, request));
            Box::pin(async move { begun?.await })
        };
        let query = Some(inline::<Q> as fn() -> Schema);
        let work = Work::Stream(Box::new(run));
        Route { method, path, summary, right, query, body: None, output, work }
    }

    pub(crate) fn needs(self, right: Right) -> Route {
        Route { right, ..self }
    }

    pub(crate) fn paced(mut self, pace: Pace) -> Route {
        if let Work::Json(own, _) = &mut self.work {
            *own = pace;
        }
        self
    }
}

impl Output {
    pub(crate) fn json<T: JsonSchema>() -> Output {
        Output::Json(SchemaGenerator::subschema_for::<T>)
    }
}

pub(crate) fn json(value: &impl Serialize) -> Result<Bytes> {
    let text = serde_json::to_string(value).map_err(|it| Code::Failed.because(it.to_string()))?;
    Ok(Bytes::from(text + "\n"))
}

pub(crate) fn json_response((body, next): Answer) -> Response {
    let link = next.map(|query| (header::LINK, format!("<?{query}>; rel=\"next\"")));
    ([(header::CONTENT_TYPE, "application/json")], AppendHeaders(link), body).into_response()
}

fn parse(request: &'static str) -> (Method, &'static str, Right) {
    let (method, path) = request.split_once(' ').expect("a route has a method and a path");
    let right = if method == "GET" { Right::Read } else { Right::Write };
    (method.parse().expect("a route has a known method"), path, right)
}

fn inline<T: JsonSchema>() -> Schema {
    SchemaSettings::default()
        .with(|it| it.inline_subschemas = true)
        .into_generator()
        .subschema_for::<T>()
}

/// Windows PowerShell writes files with a byte order mark, or in UTF-16, which gets its own error.
fn body_of<T: DeserializeOwned>(call: &Call) -> Result<T> {
    let wrong = |text: String| Code::Invalid.because(text).hint("see /openapi.json");
    if !call.query.is_empty() {
        return Err(wrong("this route takes a JSON body, and no query".to_owned()));
    }
    let text = node::text::decode(&call.body).map_err(|it| wrong(it.sentence("the body")))?;
    serde_json::from_str(if text.is_empty() { "{}" } else { &text })
        .map_err(|it| wrong(format!("the body is not the expected JSON: {it}")))
}

pub(crate) fn has_body(method: &Method) -> bool {
    [Method::POST, Method::PUT].contains(method)
}
