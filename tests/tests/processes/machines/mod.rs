//! Tests clusters with a bad machine: one that is sick, cloned, rolled back or hard to reach.
//!
//! Such a machine must cost no job and no file, and `remuda health` must name it while it harms work.

mod doctor;
mod health;
mod identities;
mod interruptions;
mod reach;
mod sick_workers;
mod storage;

use crate::support::closed_site::Site;

impl Site {
    /// Waits until `remuda health` fails, with a line that has the node's name and then `words`.
    #[track_caller]
    pub(crate) fn await_named(&self, node: &str, words: &str) {
        self.await_ok(&format!(
            "if remuda health >health 2>&1; then exit 1; fi; grep '{node}.*{words}' health"
        ));
    }

    /// Waits until so many nodes of a tier answer, and the cluster is well.
    #[track_caller]
    fn await_count(&self, tier: &str, count: usize) {
        self.await_ok(&format!("remuda health | grep '^{tier} *ok *{count} of {count} '"));
        self.await_ok("remuda health");
    }

    /// Starts a second node on a copy of a node's data folder, with the same command.
    fn clone_node(&mut self, original: &str, copy: &str) {
        // A node that runs renames and removes files, and `cp` fails if it has seen the old name.
        let line = self.ok(&format!(
            "until cp -a {original} {copy} 2>said; do grep -q 'No such file' said; rm -rf {copy}; done
             sed 's/^exec env //; s/{original}/{copy}/g' {original}.sh"
        ));
        self.serve(copy, &line);
    }

    /// Returns the option with which tasks append lines to the file `marks`.
    fn marks(&self) -> String {
        self.ok(": >marks; chmod 666 marks");
        format!("--env MARKS={}/marks", self.home.place().display())
    }
}
