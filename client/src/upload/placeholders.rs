//! Finds placeholders in a job.

use proto::description::{JobDescription, Options, Runtime};

/// Returns the texts in which workers replace placeholders.
pub(crate) fn texts<'a>(job: &'a JobDescription, options: &'a Options) -> Vec<&'a [u8]> {
    // The `{index}` by which a task finds the file of its row is not the user's.
    let inputs = job.inputs.iter().filter(|input| !options.row_inputs.contains(&input.name));
    let mut texts: Vec<&[u8]> = inputs.map(|input| input.entry.as_bytes()).collect();
    texts.extend(options.results.iter().map(|it| it.path.as_bytes()));
    texts.extend(job.outputs.iter().map(String::as_bytes));
    if let Runtime::Command { arguments, .. } = &job.runtime {
        texts.extend(arguments.iter().map(Vec::as_slice));
    }
    texts
}

/// Returns true if a pattern of outputs has one of these names in braces.
pub(super) fn are_in_outputs(job: &JobDescription, names: &[String]) -> bool {
    job.outputs.iter().any(|pattern| find(pattern, names).is_some())
}

/// Returns a note for each placeholder in a place where no worker replaces it.
pub(super) fn unfilled(job: &JobDescription, options: &Options, names: &[String]) -> Vec<String> {
    let in_variables = job.environment.iter().filter_map(|(variable, value)| {
        let found = find(value, names)?;
        Some(format!("{found} is not replaced in the variable {variable}: pass it as an argument"))
    });
    let inputs =
        job.inputs.iter().map(|it| &it.name).chain(options.results.iter().map(|it| &it.name));
    let in_inputs = inputs.filter_map(|input| {
        let found = find(input, names)?;
        Some(format!(
            "{found} is not replaced in the name of the input {input:?}, only in its path"
        ))
    });
    let has_task = match &job.runtime {
        Runtime::Command { arguments, .. } => arguments.iter().any(|argument| {
            let text = String::from_utf8_lossy(argument);
            template::placeholders::names(&text).any(|name| name == "task")
        }),
        _ => false,
    };
    let in_arguments = (has_task && !names.iter().any(|name| name.eq_ignore_ascii_case("task")))
        .then(|| {
            "{task} is not replaced in the command: write {index}, or $REMUDA_TASK".to_owned()
        });
    in_variables.chain(in_inputs).chain(in_arguments).collect()
}

fn find(text: &str, names: &[String]) -> Option<String> {
    names.iter().map(|name| format!("{{{name}}}")).find(|it| text.contains(it))
}
