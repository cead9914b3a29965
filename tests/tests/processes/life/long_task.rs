//! A task that gets one step further with each retry, so that its checkpoint lives through every mishap.

use super::model::Life;

/// The number of attempts that the task needs.
const STEPS: u64 = 4;

impl Life {
    /// Runs the next attempt, and compares all that the task has written so far.
    pub(super) fn go_on_from_checkpoint(&mut self) {
        let (name, step) = self.long_task.take().unwrap_or_else(|| (self.tag("long"), 1));
        let start = match step {
            1 => format!(
                "submit --name {name} --checkpoint 0 -- sh -c 'echo >>steps; step=$(wc -l <steps); echo $step
                 yes {name}-$step | head -c 30000 >outputs/$step; remuda checkpoint && test $step = {STEPS}'"
            ),
            _ => format!("remuda retry --failed --wait {name}"),
        };
        self.lab.site.says(&start, i32::from(step < STEPS), "");
        self.ok(&format!(
            "remuda logs --stdout {name} | diff - <(seq {step}) >&2
             for it in $(seq {step}); do remuda cat job:{name}/0/$it | cmp - <(yes {name}-$it | head -c 30000) >&2; done"
        ));
        match step {
            STEPS => {
                _ = self.ok(&format!("for it in $(seq {STEPS}); do remuda forget {name}; done"))
            }
            _ => self.long_task = Some((name, step + 1)),
        }
    }
}
