//! `remuda cluster secure`: gives the nodes of an open cluster keys.

use std::io::IsTerminal;

use remuda::admin::secure::Offers;
use remuda::flags::ClusterArgs;
use terminal::connect::connect;
use terminal::failure::{Context, Failure};
use terminal::output;
use terminal::output::human::Table;

/// Runs `remuda cluster secure`.
pub(crate) fn run(is_confirmed: bool, cluster: &ClusterArgs) -> Result<(), Failure> {
    let client = connect(cluster)?;
    let offers = Offers::collect(&client)?;
    let mut table = Table::new(&["tier", "address", "key"]);
    for (node, key) in offers.nodes() {
        table.row(vec![node.role.to_string(), node.address.clone(), format!("{key:?}")]);
    }
    output::print(&table.render())?;
    if !is_confirmed {
        confirm()?;
    }
    let invitation = offers.accept(&client)?;
    output::essential_note(
        "remove `insecure` and restart the nodes, masters first; then run this within a day:",
    );
    output::print(&format!("remuda join '{invitation}'\n"))
}

fn confirm() -> Result<(), Failure> {
    let refused =
        Failure::usage("nothing was changed").hint("if all these nodes are yours, add --yes");
    if !std::io::stdin().is_terminal() {
        return Err(refused);
    }
    output::essential_note("until now anybody could add a node. Are all of these yours? [yes/no]");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context(|| "read the answer".into())?;
    if matches!(answer.trim(), "y" | "yes") { Ok(()) } else { Err(refused) }
}
