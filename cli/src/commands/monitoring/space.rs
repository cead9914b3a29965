//! `remuda df --usage` and `remuda undo`.

use client::Code;
use node::display::{format_bytes, span};
use proto::time::Duration;
use remuda::flags::OutputArgs;
use remuda::view::Removed;
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use crate::flags::Undo;

/// The most rows of a table. `--json` has all.
const ROWS: usize = 40;

/// Runs `remuda df --usage`.
pub(crate) fn usage(flags: &OutputArgs) -> Result<(), Failure> {
    let cluster = cluster(&flags.cluster_args)?;
    let space = cluster.space_use()?;
    if flags.json {
        return json::print(&space);
    }
    let mut owners = Table::new(&["owner", "size", "frees"]);
    for user in space.owners {
        owners.row(vec![user.owner, format_bytes(user.bytes), format_bytes(user.own_bytes)]);
    }
    let mut items = Table::new(&["source", "name", "owner", "size", "frees"]);
    let count = space.items.len();
    for user in space.items.into_iter().take(ROWS) {
        let sizes = [user.bytes, user.own_bytes].map(format_bytes);
        items.row([user.source, user.name, user.owner].into_iter().chain(sizes).collect());
    }
    let total = format!("{} in all, for each replica\n", format_bytes(space.bytes));
    output::print(&format!("{}\n{}{}{total}", owners.render(), items.render(), rest(count)))?;
    // Masters before format 5 keep nothing.
    if let count @ 1.. = cluster.removed().unwrap_or_default().len() {
        output::print(&format!("besides, `remuda undo` holds {count} removed names and jobs\n"))?;
    }
    if space.is_incomplete {
        output::note(
            Code::DataAtRisk,
            "some data cannot be read, and is not counted; see remuda check",
        );
    }
    Ok(())
}

/// Runs `remuda undo`.
pub(crate) fn undo(flags: &Undo) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    if let Some(source) = &flags.source {
        let back = cluster.undo(source)?;
        let is_namesake = |other: &&Removed| other.file.is_none() && other.name == back.name;
        if back.file.is_none()
            && !back.name.is_empty()
            && let count @ 1.. = cluster.removed()?.iter().filter(is_namesake).count()
        {
            let text =
                format!("{count} more forgotten jobs have that name; `remuda undo` lists them");
            output::note(Code::NextStep, &text);
        }
        return if flags.listing.json {
            json::print(&[back])
        } else {
            output::print(&format!("{}\n", back.source))
        };
    }
    let removed = cluster.removed()?;
    if flags.listing.json {
        return json::print(&removed);
    }
    let mut table = Table::new(&["source", "name", "owner", "removed", "was"]);
    let count = removed.len();
    for entry in removed.into_iter().take(ROWS) {
        let age = format!("{} ago", span(Duration::from_secs(entry.age_s)));
        table.row(vec![entry.source, entry.name, entry.owner, age, entry.file.unwrap_or_default()]);
    }
    output::print(&(table.render() + &rest(count)))
}

fn rest(count: usize) -> String {
    match count.saturating_sub(ROWS) {
        0 => String::new(),
        more => format!("and {more} more; --json lists them\n"),
    }
}
