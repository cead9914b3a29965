//! The steps of a user. Each changes the cluster and the model alike.

use super::model::{Job, Life, STREAM_BYTES};
use client::{Client, FolderOptions, TreeProgress};

/// The number of names, and of jobs, from which some make room. It bounds a comparison's time.
const MOST: usize = 8;

impl Life {
    /// Writes a file into the local folder of a name. Returns the word that begins the file.
    pub(super) fn write(&mut self, name: &str, length: usize) -> String {
        let (word, file, mut content) = (self.tag("word"), self.tag("file"), vec![0; length]);
        self.rng.fill(&mut content);
        let folder = self.lab.site.home.place().join(format!("names/{name}/{}", self.rng.u8(..3)));
        std::fs::create_dir_all(&folder).expect("make a folder");
        std::fs::write(folder.join(file), [word.as_bytes(), &content].concat()).expect("write");
        word
    }

    /// Returns the length of a file inside a volume, with a file of its own, or with a manifest.
    pub(super) fn any_length(&mut self) -> usize {
        [0, 900, 900, 20_000, 20_000, 300_000, 300_000, 4_300_000][self.rng.usize(..8)]
    }

    pub(super) fn any_name(&mut self) -> String {
        if self.names.is_empty() {
            self.put();
        }
        self.names[self.rng.usize(..self.names.len())].clone()
    }

    #[track_caller]
    pub(super) fn store(&self, name: &str) {
        self.ok(&format!("remuda put names/{name} {name}"));
    }

    pub(super) fn put(&mut self) {
        if self.names.len() >= MOST {
            self.remove();
        }
        let name = self.tag("name");
        for _ in 0..self.rng.usize(3..8) {
            let length = self.any_length();
            self.write(&name, length);
        }
        self.ok(&format!("touch names/{name}/empty"));
        self.store(&name);
        self.names.push(name);
    }

    /// Stores a changed folder, and stands still in the middle for three rounds of garbage collection.
    pub(super) fn put_through_a_sweep(&mut self) {
        let name = self.any_name();
        self.write(&name, 4_300_000);
        let client = Client::connect(vec![self.lab.site.master_address(1)]).expect("a client");
        let folder = self.lab.site.home.place().join("names").join(&name);
        let mut sweep = |so_far: TreeProgress| {
            if so_far.files == 1 {
                self.ok("remuda ring sweep --wait");
            }
        };
        let (stored, _) = client
            .put_tree_with(&folder, &FolderOptions::default(), &mut sweep)
            .expect("an upload");
        client
            .set_name(&name, stored.pointer, stored.report.stamp)
            .expect("its stamp is new enough");
    }

    pub(super) fn change(&mut self) {
        let (name, length) = (self.any_name(), self.any_length());
        self.ok(&format!("rm $(find names/{name} -type f | sort | sed -n 1p)"));
        self.write(&name, length);
        self.store(&name);
    }

    pub(super) fn remove(&mut self) {
        let name = self.any_name();
        self.ok(&format!("remuda rm {name}; rm -r names/{name}"));
        self.names.retain(|it| *it != name);
    }

    pub(super) fn new_job(&mut self, task_count: u64, output_bytes: u64) -> Job {
        Job {
            tag: self.tag("job"),
            task_count,
            output_bytes,
            is_named: self.rng.bool(),
            has_failed: false,
        }
    }

    /// Submits a job whose tasks begin with `first`. Returns its UUID.
    pub(super) fn submit(&mut self, job: Job, flags: &str, first: &str) -> String {
        let Job { tag, task_count, output_bytes, is_named, has_failed } = &job;
        let name = if *is_named { format!("--name {tag}") } else { String::new() };
        let id = self.ok(&format!(
            "remuda submit {name} {flags} --retries 1 --array 1-{task_count} --env HERE=$PWD -- sh -c '{first}
               cd $REMUDA_OUTPUTS; echo {tag}-$REMUDA_TASK; yes {tag}-$REMUDA_TASK | head -c {output_bytes} >out
               if {has_failed} && test ! -e $HERE/{tag}.mended; then
                 head -c {output_bytes} /dev/urandom >scrap; base64 /dev/urandom | head -c {STREAM_BYTES} >&2; exit 1
               fi'"
        ));
        self.jobs.push((id.trim().to_owned(), job));
        id.trim().to_owned()
    }

    /// Runs a large and a small job side by side, so that they share segments.
    pub(super) fn run_jobs(&mut self) {
        let jobs = [500_000, 30].map(|bytes| {
            let job = self.new_job(4, bytes);
            self.submit(job, "--at-most 2", "sleep 0.2")
        });
        self.ok(&format!("remuda wait {}; remuda wait {}", jobs[0], jobs[1]));
        if self.rng.bool() {
            self.forget_at(self.jobs.len() - 2);
        }
    }

    /// Runs a job that fails, and its retry. Both have a name, so that neither expires alone.
    pub(super) fn retry(&mut self) {
        let mended = Job { is_named: true, ..self.new_job(2, 900_000) };
        let failed = self.submit(Job { has_failed: true, ..mended.clone() }, "", "");
        self.lab.site.says(&format!("remuda wait {failed}"), 1, "");
        let id =
            self.ok(&format!("touch {}.mended; remuda retry --failed --wait {failed}", mended.tag));
        self.jobs.push((id.trim().to_owned(), mended));
    }

    pub(super) fn forget(&mut self) {
        for _ in 0..self.jobs.len().min(1) + self.jobs.len().saturating_sub(MOST) {
            let at = self.rng.usize(..self.jobs.len());
            self.forget_at(at);
        }
    }

    fn forget_at(&mut self, at: usize) {
        let (id, _) = self.jobs.remove(at);
        self.ok(&format!("remuda forget {id}"));
    }
}
