//! The flags of `remuda events`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use remuda::flags::OutputArgs;
use remuda::view::EventKind;
use terminal::quantity::number;

/// `remuda events`.
#[derive(Debug, Args)]
#[command(
    after_help = "A `gap` says that older events were dropped; it passes every filter. To be told of \
                your jobs: remuda events --follow --kind job_ended --cursor FILE --exec 'mail -s ended ME'"
)]
pub(crate) struct Events {
    /// Keep printing new events until interrupted
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Only events of these kinds, separated by commas
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = kinds())]
    pub(crate) kind: Vec<EventKind>,
    /// Only events that this person has caused, or of their jobs
    #[arg(long, value_name = "NAME")]
    pub(crate) person: Option<String>,
    /// Only events of this job: UUID or unique UUID prefix, name, or `last`
    #[arg(long)]
    pub(crate) job: Option<String>,
    /// List this many of the newest events [default: 50]
    #[arg(long, value_name = "N", value_parser = number(1..=1_000u32, "for more, use --after"))]
    #[arg(conflicts_with_all = ["follow", "after", "cursor", "exec"])]
    pub(crate) limit: Option<u32>,
    /// All events after this ID; 0 for all [default with --follow or --cursor: those from now on]
    #[arg(long, value_name = "ID")]
    pub(crate) after: Option<u64>,
    /// Keep the position in this file, and go on from there if it exists
    #[arg(long, value_name = "FILE")]
    pub(crate) cursor: Option<PathBuf>,
    /// Run this shell command for each event, with its JSON on standard input. After a failure, it
    /// gets the same event again
    #[arg(long, value_name = "COMMAND", requires = "cursor")]
    pub(crate) exec: Option<String>,
    #[command(flatten)]
    pub(crate) listing: OutputArgs,
}

fn kinds() -> impl TypedValueParser<Value = EventKind> {
    let known = EventKind::ALL.iter().filter(|it| **it != EventKind::Unknown).map(|it| it.name());
    PossibleValuesParser::new(known)
        .map(|word| EventKind::named(&word).unwrap_or(EventKind::Unknown))
}
