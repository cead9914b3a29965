//! The routes that give out and end secrets.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::inputs::Nothing;
use crate::call::Call;
use crate::problem::{Code, Result};
use crate::route::{Right, Route};
use crate::secrets::Grant;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Link {
    /// The text after `login=` in the link of a dashboard, or a token.
    secret: String,
}

#[derive(Serialize, JsonSchema)]
struct Login {
    /// Send it as `Authorization: Bearer` or as `Remuda-Login`. It lasts twelve hours.
    login: String,
    /// True if the server refuses its changes.
    is_read_only: bool,
    /// The name under which its jobs are listed.
    name: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Download {
    /// The path of the download, from `/api/v1/` on, with percent-encoding.
    path: String,
}

#[derive(Serialize, JsonSchema)]
struct Ticket {
    /// Send it as `?ticket=`. It lasts a minute.
    ticket: String,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            "POST /api/v1/login",
            "Exchange the secret of a link, or a token, for a login",
            log_in,
        )
        .needs(Right::Open),
        Route::new("POST /api/v1/logout", "End this login", |call, Nothing {}| {
            call.shared.secrets.take(&call.login, &Grant::Login);
            Ok(())
        })
        .needs(Right::Read),
        Route::new(
            "POST /api/v1/tickets",
            "Allow one download without a login",
            |call, Download { path }| {
                if path.len() > 16 << 10 {
                    return Err(Code::TooLarge.because("a path has at most 16 KiB"));
                }
                Ok(Ticket {
                    ticket: call.shared.secrets.issue(Grant::ticket(&path), call.holder.clone())?,
                })
            },
        )
        .needs(Right::Read),
    ]
}

fn log_in(call: &Call, Link { secret }: Link) -> Result<Login> {
    let shared = &call.shared;
    let secret = secret.trim();
    let of_token = || Handle::current().block_on(shared.holder(secret, &Grant::Link));
    let mut holder = shared.secrets.take(secret, &Grant::Link).map_or_else(of_token, Ok)?;
    holder.may_write &= !shared.has_read_only_logins;
    // The name only sorts the jobs, so a login does not wait long for masters that are down.
    let own = || shared.cluster.with_timeout(Duration::from_secs(2)).own_name().unwrap_or_default();
    let name = holder.token.as_ref().map_or_else(own, |(_, name)| name.clone());
    Ok(Login {
        is_read_only: !holder.may_write,
        name,
        login: shared.secrets.issue(Grant::Login, holder)?,
    })
}
