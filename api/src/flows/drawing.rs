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
            _ if step.has_pieces() => ("a task for each piece".to_owned(), "solid"),
            1 => ("1 task".to_owned(), "solid"),
            count => (format!("{count} tasks"), "solid"),
        };
        _ = writeln!(text, "  \"{name}\" [label=\"{name}\\n{size}\", style={style}];");
        let read = BTreeSet::from_iter(
            step.step_sources().filter(|it| it.pattern.is_some()).map(|it| it.step),
        );
        let all = BTreeSet::from_iter(step.step_sources().map(|source| source.step));
        for source in all {
            // A dashed line only orders them.
            let style = if read.contains(&source) { "" } else { " [style=dashed]" };
            _ = writeln!(text, "  \"{}\" -> \"{name}\"{style};", graph.steps[source].spec.name);
        }
    }
    text + "}\n"
}
