//! The routes that give out and end secrets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::Nothing;
use crate::call::Call;
use crate::problem::{Code, Result};
use crate::route::{Right, Route};
use crate::secrets::Grant;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Link {
    /// The text after `login=` in the link.
    secret: String,
}

#[derive(Serialize, JsonSchema)]
struct Login {
    /// Send it as `Authorization: Bearer` or as `Remuda-Login`. It lasts twelve hours.
    login: String,
    /// True if the server refuses changes.
    is_read_only: bool,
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
        Route::new("POST /api/v1/login", "Exchange the secret of a link for a login", log_in)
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
                Ok(Ticket { ticket: call.shared.secrets.issue(Grant::ticket(&path))? })
            },
        )
        .needs(Right::Read),
    ]
}

fn log_in(call: &Call, Link { secret }: Link) -> Result<Login> {
    if !call.shared.secrets.take(&secret, &Grant::Link) {
        let problem =
            Code::NoLogin.because("this link was used, has expired, or is of another dashboard");
        return Err(problem.hint("for a new one, press Enter where `remuda dashboard` runs"));
    }
    Ok(Login {
        login: call.shared.secrets.issue(Grant::Login)?,
        is_read_only: call.shared.is_read_only,
    })
}
