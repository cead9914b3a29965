//! Keeps a signal from leaving the parts of downloads behind.

use node::stop::Stop;

use crate::failure::{Context, Failure};

/// Installs a signal handler that cleans up the download.
pub fn guard_download() -> Result<(), Failure> {
    let failed = || "watch for signals".to_owned();
    node::stop::survive_file_size_limit().context(failed)?;
    let stop = Stop::on_signals().context(failed)?;
    let asked = stop.clone();
    stop.on_request(move || {
        client::abandon_downloads();
        Failure::interrupted(&asked).report();
    });
    Ok(())
}
