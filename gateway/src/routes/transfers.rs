//! The routes of imports and exports, and of the secrets that they use.
//!
//! Workers move the data, so a transfer can outlast its request. The same request then takes it up.

use node::clock::Clock;
use remuda::remote::{Watcher, credentials};
use remuda::{FrontEnd, NoteKind, Notes, Sentence, Upload, Uuid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::inputs::{self, Nothing, stored};
use crate::call::Call;
use crate::problem::{Code, Result};
use crate::route::{Pace, Right, Route};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewImport {
    /// An `s3://`, `https://` or `docker://` URL.
    url: String,
    /// Without a name, the data may be deleted after an hour unless a job uses it.
    name: Option<String>,
    #[schemars(range(max = 5))]
    replicas: Option<u8>,
    /// The time after which the answer is 408, at most `1h`. The default is `50s`.
    timeout: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewExport {
    /// `name:NAME[/PATH]`, `file:UUID[/PATH]` or `job:JOB[/TASK[/PATH]]`.
    source: String,
    /// `s3://BUCKET/KEY` or `s3://BUCKET/PREFIX/`.
    url: String,
    /// Replace existing objects.
    overwrite: Option<bool>,
    /// The time after which the answer is 408, at most `1h`. The default is `50s`.
    timeout: Option<String>,
}

/// The receipt of an import or an export.
#[derive(Serialize, JsonSchema)]
struct Transfer {
    /// The file or folder that an import has stored.
    file: Option<Uuid>,
    /// Remarks for people.
    notes: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewSecret {
    /// A variable, or the start of the URLs that it opens.
    name: String,
    value: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SecretQuery {
    name: String,
}

/// A request that waits for a transfer.
pub(super) struct Waiter {
    clock: Clock,
    timeout: std::time::Duration,
    pub(super) notes: Notes,
}

impl Waiter {
    pub(super) fn new(timeout: Option<&str>) -> Result<Waiter> {
        Ok(Waiter {
            clock: Clock::start(),
            timeout: inputs::timeout(timeout)?,
            notes: Notes::default(),
        })
    }
}

impl Watcher for Waiter {
    fn note(&mut self, code: remuda::Code, text: Sentence) {
        self.notes.push_as(NoteKind::Transfer, code, [FrontEnd::Http.spell(&text)]);
    }

    fn has_left(&self) -> bool {
        u128::from(self.clock.now().0) > self.timeout.as_micros()
    }

    fn is_local(&self) -> bool {
        false
    }
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new("POST /api/v1/imports", "Import data or an image; safe to repeat", import)
            .paced(Pace::Transfer),
        Route::new("POST /api/v1/exports", "Export data to S3; safe to repeat", export)
            .paced(Pace::Transfer),
        // Only the holder's own key sees the holder's secrets.
        Route::new("GET /api/v1/secrets", "List your secrets", |call, Nothing {}| {
            Ok(call.cluster().secrets()?)
        })
        .needs(Right::Write)
        .paced(Pace::Fresh),
        Route::new("PUT /api/v1/secrets", "Set a secret", |call, NewSecret { name, value }| {
            credentials::check(&name, value.as_bytes()).map_err(remuda::Error::from)?;
            Ok(call.cluster().set_secret(&name, value)?)
        }),
        Route::new("DELETE /api/v1/secrets", "Remove a secret", |call, SecretQuery { name }| {
            Ok(call.cluster().remove_secret(&name)?)
        }),
    ]
}

fn import(call: &Call, NewImport { url, name, replicas, timeout }: NewImport) -> Result<Transfer> {
    // All else would be a file of this machine.
    let mut upload = match url.split_once("://") {
        Some(("docker", _)) => Upload::image(&url),
        Some(("s3" | "https" | "http", _)) => Upload::new(&url),
        _ => {
            return Err(Code::Invalid.because("the `url` begins with s3://, https:// or docker://"));
        }
    };
    upload.replicas(replicas.unwrap_or(0));
    name.map(|it| upload.name(it));
    let mut waiter = Waiter::new(timeout.as_deref())?;
    let file = call.cluster().import(&upload, &mut waiter)?;
    Ok(Transfer { file, notes: waiter.notes.texts().to_vec() })
}

fn export(
    call: &Call,
    NewExport { source, url, overwrite, timeout }: NewExport,
) -> Result<Transfer> {
    let mut waiter = Waiter::new(timeout.as_deref())?;
    call.cluster().export_watched(&stored(&source)?, &url, overwrite == Some(true), &mut waiter)?;
    Ok(Transfer { file: None, notes: waiter.notes.texts().to_vec() })
}
