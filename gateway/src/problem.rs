//! The answer to a request that has failed.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use remuda::{ErrorKind, FrontEnd};
use schemars::JsonSchema;
use serde::Serialize;

pub(crate) type Result<T> = std::result::Result<T, Problem>;

/// The body of every answer with a status of 400 or more.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Problem {
    /// An identifier for programs.
    pub(crate) code: Code,
    /// The failure in words.
    pub(crate) error: String,
    /// The way out, if there is one.
    pub(crate) hint: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Invalid,
    NoLogin,
    NotAllowed,
    NotFound,
    WrongMethod,
    TooSlow,
    NotEnded,
    Stuck,
    WrongRange,
    TooLarge,
    Busy,
    Unreachable,
    Failed,
    OutcomeUnknown,
}

impl Code {
    pub(crate) fn because(self, error: impl Into<String>) -> Problem {
        Problem { code: self, error: error.into(), hint: None }
    }

    fn status(self) -> StatusCode {
        match self {
            Code::Invalid => StatusCode::BAD_REQUEST,
            Code::NoLogin => StatusCode::UNAUTHORIZED,
            Code::NotAllowed => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Code::TooSlow | Code::NotEnded => StatusCode::REQUEST_TIMEOUT,
            Code::Stuck => StatusCode::CONFLICT,
            Code::WrongRange => StatusCode::RANGE_NOT_SATISFIABLE,
            Code::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Code::Busy | Code::Unreachable | Code::Failed => StatusCode::SERVICE_UNAVAILABLE,
            Code::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl Problem {
    pub(crate) fn hint(self, hint: impl Into<String>) -> Problem {
        Problem { hint: Some(hint.into()), ..self }
    }
}

impl From<remuda::Error> for Problem {
    fn from(error: remuda::Error) -> Problem {
        let error = error.spelled(FrontEnd::Http);
        let code = match error.kind() {
            ErrorKind::Invalid => Code::Invalid,
            ErrorKind::NotFound => Code::NotFound,
            ErrorKind::NotAllowed => Code::NotAllowed,
            ErrorKind::Unreachable => Code::Unreachable,
            ErrorKind::OutcomeUnknown => Code::OutcomeUnknown,
            ErrorKind::Unsuccessful => Code::Stuck,
            ErrorKind::NotEnded => Code::NotEnded,
            _ => Code::Failed,
        };
        Problem { code, error: error.to_string(), hint: error.hint().map(str::to_owned) }
    }
}

impl From<tokio::task::JoinError> for Problem {
    fn from(error: tokio::task::JoinError) -> Problem {
        Code::OutcomeUnknown.because(format!("the server has failed: {error}"))
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = serde_json::to_string(&self).unwrap_or_default() + "\n";
        let headers = [(header::CONTENT_TYPE, "application/json")];
        let mut response = (self.code.status(), headers, body).into_response();
        let more = match self.code {
            Code::NoLogin => Some((header::WWW_AUTHENTICATE, "Bearer")),
            Code::Busy | Code::Unreachable | Code::NotEnded => Some((header::RETRY_AFTER, "2")),
            _ => None,
        };
        response.headers_mut().extend(more.map(|(name, it)| (name, HeaderValue::from_static(it))));
        response
    }
}
