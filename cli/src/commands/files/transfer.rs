//! `remuda put`, `get`, `results` and `cat`: store and fetch files, folders and outputs.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::path::Path;

use client::Code;
use remuda::blocking::Job;
use remuda::remote::S3Location;
use remuda::view::TableFormat;
use remuda::{Layout, Source, Upload};
use runner::flow::LastRun;
use terminal::connect::{OrFail, cluster, job_to_read};
use terminal::download::guard_download;
use terminal::failure::Failure;
use terminal::output;
use terminal::output::progress::{RemoteBar, TransferBar};

use crate::commands::jobs::basic::kept_text;
use crate::flags::{Cat, Get, Put, Results};

/// Returns `text` if it is the URL of data outside the cluster.
fn url_of(text: &OsStr) -> Result<Option<&str>, Failure> {
    let url = node::text::is_url(text.as_encoded_bytes()).then(|| text.to_str());
    url.map(|it| it.ok_or_else(|| Failure::usage(format!("{text:?} is not UTF-8")))).transpose()
}

/// Returns the job whose outputs a source names.
pub(crate) fn job_of(source: &Source) -> Option<String> {
    Some(source.to_string().strip_prefix("job:")?.split('/').next()?.to_owned())
}

/// Runs `remuda put`, which prints the stored file's source on standard output.
pub(crate) fn put(flags: &Put) -> Result<(), Failure> {
    let path = &flags.path;
    let replicas = flags.replicas.unwrap_or(0);
    // Accept the `name:` prefix that other commands use. A name that began with it would be
    // confusing.
    let name = flags.name.as_deref().map(|it| it.strip_prefix("name:").unwrap_or(it));
    name.map(proto::name::key).transpose().map_err(|error| Failure::usage(error.to_string()))?;
    let moved = path.to_str().and_then(|path| path.strip_prefix("name:"));
    let moved = moved.filter(|old| flags.moves && is_stored(path) && !old.contains('/'));
    if flags.moves && (moved.is_none() || moved == name) {
        return Err(Failure::usage("--move gives a whole name another name")
            .hint("remuda put name:OLD NEW --move"));
    }
    if flags.shared && name.is_none() {
        return Err(Failure::usage("--shared needs a name").hint("remuda put PATH NAME --shared"));
    }
    if let Some(name) = name
        && flags.shared
        && cluster(&flags.cluster_args)?
            .client()
            .owners()
            .or_fail()?
            .iter()
            .any(|it| it.name == name)
    {
        return Err(Failure::usage(format!("{name} is a person, but --shared shares with all members"))
            .hint("choose another name; or leave --shared out, and send them the address that `put` prints"));
    }
    let mut shares = flags.shared;
    let mut upload = match (flags.image, flags.conda) {
        (true, _) => Upload::image(path),
        (_, true) => Upload::conda(path),
        _ => Upload::new(path),
    };
    upload.replicas(replicas).keep_times(flags.times).keep_links(flags.keep_links);
    if let Some(name) = name {
        upload.name(name);
    }
    // A wrong URL is reported even if no cluster is found.
    let (file, notes) = if upload.is_import()? {
        let file = cluster(&flags.cluster_args)?.import(&upload, &mut RemoteBar::default())?;
        (file.expect("it is an import"), Vec::new())
    } else if is_stored(path) {
        let outputs = Source::parse(path)?;
        let name = name.ok_or_else(|| {
            Failure::usage("it is stored already, and needs a name to be kept")
                .hint("remuda put SOURCE NAME")
        })?;
        let cluster = cluster(&flags.cluster_args)?;
        // Read first, so that a `put` to the old name in between is not removed.
        let old = moved.map(|old| cluster.client().name(old)).transpose().or_fail()?;
        shares |= old.as_ref().is_some_and(|old| old.is_shared);
        let stored = cluster.keep(&outputs, name, replicas)?;
        let removed = old.map(|old| cluster.client().remove_unchanged(&old)).transpose().or_fail();
        removed.map_err(|failure| {
            failure.hint(format!("name:{name} is now a copy, and the old name stays"))
        })?;
        (stored.file, stored.notes)
    } else {
        // A wrong path is reported even if no cluster is found.
        path.metadata()
            .map_err(|error| Failure::usage(format!("look at {}: {error}", path.display())))?;
        let mut bar = TransferBar::default();
        cluster(&flags.cluster_args)?
            .upload(&upload, |so_far| bar.show(so_far))
            .map(|it| (it.file, it.notes))?
    };
    let named = name.map(|name| cluster(&flags.cluster_args).map(|it| (name, it))).transpose()?;
    if shares && let Some((name, cluster)) = &named {
        cluster.share(name)?;
    }
    output::print(&format!("{}\n", Source::file(file)))?;
    output::notes(Code::Upload, notes);
    if let Some((name, cluster)) = named {
        output::notes(Code::Upload, cluster.replacement_note(name));
        if !flags.shared && cluster.client().name(name).is_ok_and(|it| it.is_shared) {
            let text = format!(
                "name:{name} is still shared with all members; `remuda rm` or `undo` ends that"
            );
            output::note(Code::Security, &text);
        }
    } else {
        output::note(
            Code::UnnamedUpload,
            "no name or job uses it yet; it may be deleted after an hour, unless you \
                name it (remuda put PATH NAME) or use it as the input of a job",
        );
    }
    Ok(())
}

/// Returns true for the address of something in the cluster. A local file with such a name wins.
fn is_stored(path: &Path) -> bool {
    Source::has_prefix(path.as_os_str()) && !path.exists()
}

/// Runs `remuda get`.
pub(crate) fn get(flags: &Get) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.cluster_args)?.fetch(flags.overwrite);
    }
    let source = Source::parse(flags.source.as_deref().unwrap_or_default())?;
    if !flags.layouts.is_empty() {
        let layouts: Vec<_> = flags.layouts.iter().map(Layout::parse).collect::<Result<_, _>>()?;
        let job = job_of(&source).filter(|job| source.to_string() == format!("job:{job}"));
        let job = job.ok_or_else(|| {
            Failure::usage("--as takes all tasks of a job").hint("write job:JOB --as OUTPUT=PATH")
        })?;
        let job = cluster(&flags.cluster_args)?.job(&job)?;
        guard_download()?;
        return lay_out(&job, &layouts, flags.overwrite);
    } else if let Some(url) = url_of(flags.to.as_deref().map(Path::as_os_str).unwrap_or_default())?
    {
        S3Location::parse(url)?;
        let cluster = cluster(&flags.cluster_args)?;
        let mut bar = RemoteBar::default();
        return Ok(cluster.export_watched(&source, url, flags.overwrite, &mut bar)?);
    } else if flags.overwrite {
        return Err(Failure::usage("--overwrite is only for a destination in S3, and for --as"));
    }
    let cluster = cluster(&flags.cluster_args)?;
    let mut bar = TransferBar::default();
    guard_download()?;
    let show = move |so_far| bar.show(so_far);
    cluster.fetch(&source, flags.to.as_deref(), show, &mut output::note)?;
    // The download succeeded, so ignore it if the masters have stopped responding since.
    let job = job_of(&source).and_then(|job| cluster.job(&job).and_then(|it| it.status()).ok());
    output::notes(
        Code::Retention,
        job.as_ref().and_then(kept_text).map(|it| format!("the cluster keeps this job {it}")),
    );
    Ok(())
}

pub(crate) fn lay_out(job: &Job, layouts: &[Layout], overwrites: bool) -> Result<(), Failure> {
    let mut bar = TransferBar::default();
    let notes = job.lay_out_with(layouts, overwrites, &mut move |so_far| bar.show(so_far))?;
    output::all_notes(&notes);
    Ok(())
}

/// Runs `remuda results`.
pub(crate) fn results(flags: &Results) -> Result<(), Failure> {
    let job = cluster(&flags.cluster_args)?.job(&flags.job)?;
    let mut printer = Printer(Ok(()));
    let written = job
        .write_table(if flags.json { TableFormat::Jsonl } else { TableFormat::Csv }, &mut printer);
    printer.0?;
    output::notes(Code::Incomplete, written?);
    Ok(())
}

/// Runs `remuda cat`.
pub(crate) fn cat(flags: &Cat) -> Result<(), Failure> {
    let source = Source::parse(&flags.source)?;
    let mut printer = Printer(Ok(()));
    let cluster = cluster(&flags.cluster_args)?;
    job_of(&source).map(|job| job_to_read(&cluster, &job)).transpose()?;
    let read = cluster.read_into(&source, &mut printer);
    printer.0?;
    output::notes(Code::Incomplete, read?);
    Ok(())
}

/// Standard output. It keeps its failure, because a closed pipe has an exit code of its own.
struct Printer(Result<(), Failure>);

impl Write for Printer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = output::print_bytes(bytes);
        self.0.as_ref().map(|()| bytes.len()).map_err(|_| io::ErrorKind::Other.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
