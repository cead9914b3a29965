//! Writes an explanation as `remuda explain` prints it.

use std::fmt;

use crate::view::{Explanation, Reason, UnresponsiveNode};

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(self))
    }
}

fn text(found: &Explanation) -> String {
    let Explanation { job, state, status, reasons, unresponsive, .. } = found;
    let head = match found.task {
        Some(task) => format!("task {task} of job {job} is {state}\n"),
        None => format!(
            "job {job} is {state}: {} of {} tasks are finished\n",
            status.done + status.failed,
            status.tasks
        ),
    };
    let absent = |it: &UnresponsiveNode| {
        format!(
            "- {} {} does not answer\n  hint: check the cluster: remuda health\n",
            it.tier, it.place
        )
    };
    let reason = |it: &Reason| {
        let hint = it.advice.as_ref().map(|advice| format!("  hint: {advice}\n"));
        format!("- {}{}\n{}", tasks(found, it), it.words, hint.unwrap_or_default())
    };
    let mut lines: Vec<String> =
        unresponsive.iter().filter(|it| !it.is_auxiliary).map(absent).collect();
    lines.extend(reasons.iter().map(reason));
    lines.extend(unresponsive.iter().filter(|it| it.is_auxiliary).map(absent));
    lines.extend(
        lines.is_empty().then(|| "- no reason for a delay was found; try again\n".to_owned()),
    );
    lines.extend(found.share.iter().map(|share| format!("- {share}\n")));
    for pool in &found.pools {
        let error = pool.error.as_ref().map(|error| format!("  error: {error}\n"));
        lines.push(format!("- pool {}: {}\n{}", pool.name, pool.text, error.unwrap_or_default()));
    }
    head + &lines.concat()
}

/// Returns a prefix that names the tasks of a reason, unless they are obvious.
fn tasks(found: &Explanation, reason: &Reason) -> String {
    match reason.tasks {
        count if found.task.is_some() || count == 0 || count == found.status.tasks => String::new(),
        1 => format!("task {}: ", reason.first_task),
        count => format!("{count} tasks, starting at {}: ", reason.first_task),
    }
}
