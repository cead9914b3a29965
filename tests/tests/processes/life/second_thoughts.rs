//! Steps in which something is taken back: a removal, a change, or a task's place on its worker.

use rustix::process::Signal;

use super::model::{Job, Life};

/// The number of dated backups that stay.
const NIGHTS: usize = 3;

impl Life {
    /// Removes a name, replaces it and forgets a job by mistake. All comes back after a crash.
    pub(super) fn undo(&mut self) {
        let name = self.any_name();
        let job = self.new_job(2, 500_000);
        let id = self.submit(job, "--wait", "");
        self.ok(&format!("remuda forget {id}; remuda rm {name}"));
        self.lab.site.stop("master-1", Signal::KILL);
        self.lab.site.restart("master-1");
        self.ok(&format!(
            "remuda undo job:{id}; remuda undo name:{name}
             echo wrong >wrong; remuda put wrong {name}; remuda undo name:{name}"
        ));
    }

    /// Changes a name, and adds a dated backup. Each that stays must still have its own names.
    pub(super) fn back_up_at_night(&mut self) {
        self.change();
        self.ok(&format!(
            r#"remuda cluster backup dated --files --keep {NIGHTS}
            nights=$(remuda cluster read dated | awk '$NF == "whole" {{ print $1 }}')
            mkdir -p nights; cp -r names nights/$(echo "$nights" | tail -1)
            test "$nights" = "$(ls nights | sort -n | tail -{NIGHTS})"
            for night in $nights; do for name in $(ls nights/$night); do
              rm -rf got; remuda cluster read dated --at $night get name:$name got; diff -r got nights/$night/$name
            done; done"#
        ));
    }

    /// An urgent task takes the place of one of four, which goes on from its saved files.
    pub(super) fn preempt(&mut self) {
        let job = Job { is_named: false, ..self.new_job(4, 30) };
        let marks = format!("{}.marks", job.tag);
        self.ok(&format!("mkdir -m 777 {marks}"));
        let first = format!(
            "echo >>starts; trap exit TERM; cp starts $HERE/{marks}/$REMUDA_TASK
             until test -e $HERE/{marks}/enough; do sleep 0.1; done"
        );
        let flags = "--preemptible --autosave --checkpoint 1h --time-request 1s --max-crashes 0";
        let id = self.submit(job, flags, &first);
        self.lab.site.await_ok(&format!("test $(ls {marks} | wc -l) = 4"));
        self.lab.site.prints(
            &format!(
                "remuda forget $(remuda submit --priority 5 --wait -- true) >&2; touch {marks}/enough
                 remuda wait {id}; cat {marks}/* | wc -l"
            ),
            "5\n",
        );
    }
}
