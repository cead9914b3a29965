//! An entry of the route table. Its types give both the parsing of requests and the OpenAPI document.

use axum::body::Bytes;
use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::problem::{Code, Result};

/// The right that a route needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// None. The route checks the secret in its body.
    Open,
    /// A login.
    Read,
    /// A login at a server that is not read-only.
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
}

pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) right: Right,
    pub(crate) pace: Pace,
    /// The schema of the body for `POST` and `PUT`, and of the query otherwise.
    pub(crate) input: fn() -> Schema,
    pub(crate) output: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) run: Box<Work>,
}

/// Parses a request, does its work, and returns the JSON of the answer.
type Work = dyn Fn(&Call) -> Result<Bytes> + Send + Sync;

impl Route {
    /// Creates a route. A `GET` is cached and needs a login; all other methods count as changes.
    pub(crate) fn new<
        I: DeserializeOwned + JsonSchema + 'static,
        O: Serialize + JsonSchema + 'static,
    >(
        request: &'static str,
        summary: &'static str,
        work: fn(&Call, I) -> Result<O>,
    ) -> Route {
        let (method, path) = request.split_once(' ').expect("a route has a method and a path");
        let method: Method = method.parse().expect("a route has a known method");
        let has_body = has_body(&method);
        let run = move |call: &Call| {
            let input = match &call.body[..] {
                _ if !has_body => serde_urlencoded::from_str(&call.query)
                    .map_err(|it| format!("the query is wrong: {it}")),
                _ if !call.query.is_empty() => {
                    Err("this route takes a JSON body, and no query".to_owned())
                }
                body => {
                    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
                    let body = if body.is_empty() { b"{}" } else { body };
                    serde_json::from_slice(body)
                        .map_err(|it| format!("the body is not the expected JSON in UTF-8: {it}"))
                }
            };
            let output = work(
                call,
                input.map_err(|text| Code::Invalid.because(text).hint("see /openapi.json"))?,
            )?;
            let json = serde_json::to_string(&output)
                .map_err(|it| Code::Failed.because(it.to_string()))?;
            Ok(Bytes::from(json + "\n"))
        };
        let (right, pace) = if method == Method::GET {
            (Right::Read, Pace::Cached)
        } else {
            (Right::Write, Pace::Fresh)
        };
        let input = || {
            SchemaSettings::default()
                .with(|it| it.inline_subschemas = true)
                .into_generator()
                .subschema_for::<I>()
        };
        Route {
            method,
            path,
            summary,
            right,
            pace,
            input,
            output: SchemaGenerator::subschema_for::<O>,
            run: Box::new(run),
        }
    }

    pub(crate) fn needs(self, right: Right) -> Route {
        Route { right, ..self }
    }

    pub(crate) fn paced(self, pace: Pace) -> Route {
        Route { pace, ..self }
    }
}

pub(crate) fn has_body(method: &Method) -> bool {
    [Method::POST, Method::PUT].contains(method)
}
