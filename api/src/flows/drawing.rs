//! Prints the steps of a flow in the language of Graphviz.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::graph::Graph;

/// The names of steps need no escapes there.
pub(super) fn dot(graph: &Graph) -> String {
    let mut text = format!("digraph \"{}\" {{\n  node [shape=box];\n", graph.flow.name);
    for step in graph.steps.iter().filter(|step| step.is_wanted) {
        let name = &step.spec.name;
        let (size, style) = match step.table.rows.len() {
            _ if !step.spec.is_on => ("off".to_owned(), "dotted"),
            _ if step.row_count().is_none() => ("rows at run time".to_owned(), "solid"),
            1 => ("1 task".to_owned(), "solid"),
            count => (format!("{count} tasks"), "solid"),
        };
        _ = writeln!(text, "  \"{name}\" [label=\"{name}\\n{size}\", style={style}];");
        let of_inputs = step.step_sources().filter(|it| it.pattern.is_some()).map(|it| it.step);
        let read =
            BTreeSet::from_iter(of_inputs.chain(step.recipe.expansions().map(|it| it.source)));
        for source in BTreeSet::from_iter(step.sources()) {
            // A dashed line only orders them.
            let style = if read.contains(&source) { "" } else { " [style=dashed]" };
            _ = writeln!(text, "  \"{}\" -> \"{name}\"{style};", graph.steps[source].spec.name);
        }
    }
    text + "}\n"
}
