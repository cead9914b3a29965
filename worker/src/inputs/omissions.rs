//! Finds the results that a job passes over because it knows pieces only by their numbers.

use client::{Client, ResultReader};
use node::text::first_few;
use proto::description::ResultsInput;
use template::pattern::Pattern;
use template::placeholders::fill_pattern;

use crate::logic::job::JobSpec;

/// Returns a notice if a path such as `0/piece{n}` fits more files than the job has tasks.
pub(super) fn of_pieces(
    spec: &JobSpec,
    input: &ResultsInput,
    client: &Client,
    reader: &ResultReader,
) -> Option<String> {
    if spec.description.retry.is_some() {
        return None;
    }
    let (task, name) = input.path.split_once('/')?;
    // With `0/{name}`, a job chooses among all outputs.
    let pattern = Some(fill_pattern(name, &Default::default())).filter(|pattern| pattern != "*")?;
    let pattern = Pattern::new(&pattern);
    // The tasks report an input that cannot be read.
    let mut outputs = reader.outputs(client, task.parse().ok()?).ok()?;
    client.expand(&mut outputs).ok()?;
    outputs.retain(|output| pattern.matches(&output.name));
    let surplus = outputs.get(spec.task_count as usize..).filter(|surplus| !surplus.is_empty())?;
    let names = surplus.iter().map(|output| String::from_utf8_lossy(&output.name).into_owned());
    Some(format!(
        "{} files fit the input {:?}, but only {} tasks read one; the last are {}. In a flow, each-file takes all",
        outputs.len(),
        input.name,
        spec.task_count,
        first_few(names.collect())
    ))
}
