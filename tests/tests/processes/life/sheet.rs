//! A sample sheet that is edited and run again with `--reuse=rows`, and its model. A task of `pack` prints
//! its file, and the one of `label` prints that again. Each adds the version of its program.

use super::model::Life;

const STAGES: [&str; 2] = ["pack", "label"];
const SAMPLES: usize = 6;

/// The jobs of each stage that are not forgotten.
const KEPT: usize = 3;

const JOBS: &str = r#"
[[job]]
name = "pack"
table = "sheet.csv"
input = ["reads={reads}"]
command = ["./pack.sh", "{sample}", "{input:reads}"]

[[job]]
name = "label"
after-each = ["pack"]
input = ["packed=job:pack/{task}/stdout"]
command = ["./label.sh", "{sample}", "{input:packed}"]
get = ["stdout=out/{task}-{sample}"]
"#;

/// A task: its sample, the number of equal rows before it, and what it prints.
type Task = (usize, usize, String);

#[derive(Debug)]
struct Job {
    id: String,
    tasks: Vec<Task>,
    /// The job that it read. Its results count only as long as that is listed.
    read: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Sheet {
    rows: Vec<usize>,
    /// The versions of the files of the samples, and of the programs.
    files: [u8; SAMPLES],
    programs: [u8; 2],
    jobs: [Vec<Job>; 2],
}

impl Sheet {
    pub(super) fn job_count(&self) -> usize {
        self.jobs.iter().map(Vec::len).sum()
    }

    fn tasks(&self, stage: usize) -> Vec<Task> {
        let versions =
            String::from_iter(self.programs[..=stage].iter().map(|it| format!("v{it}\n")));
        let task = |(at, sample): (usize, &usize)| {
            let equal_count = self.rows[..at].iter().filter(|it| *it == sample).count();
            (*sample, equal_count, format!("s{sample} f{}\n{versions}", self.files[*sample]))
        };
        self.rows.iter().enumerate().map(task).collect()
    }

    /// Returns the lines that the tasks which have to run write, in sorted order.
    fn predicted(&self) -> Vec<String> {
        let (mut lines, mut runs) = (Vec::new(), vec![false; self.rows.len()]);
        for (stage, jobs) in self.jobs.iter().enumerate() {
            for (task, runs) in self.tasks(stage).iter().zip(&mut runs) {
                let mut usable = jobs.iter().filter(|it| stage == 0 || it.read.is_some());
                *runs |= !usable.any(|it| it.tasks.contains(task));
                lines.extend(runs.then(|| format!("{} s{}", STAGES[stage], task.0)));
            }
        }
        lines.sort();
        lines
    }
}

impl Life {
    /// Makes one or two edits, runs the flow, and checks which tasks have run.
    pub(super) fn edit_sheet(&mut self) {
        (0..self.rng.usize(1..3)).for_each(|_| self.edit());
        let Sheet { rows, files, programs, .. } = &self.sheet;
        println!("           rows {rows:?}, files {files:?}, programs {programs:?}");
        let mut script = format!(
            "mkdir -p edited; cd edited; : >ran; chmod a+w ran; echo '{JOBS}' >jobs.toml\n(echo sample,reads"
        );
        script.extend(rows.iter().map(|it| format!("; echo s{it},s{it}.fq")));
        script += ") >sheet.csv\n";
        script.extend((0..).zip(files).map(|(at, it)| format!("echo s{at} f{it} >s{at}.fq\n")));
        for (name, version) in STAGES.iter().zip(programs) {
            let program = format!(r#"echo {name} $1 >>$RAN; cat "$2"; echo v{version}"#);
            script +=
                &format!("printf '#!/bin/sh\\n%s\\n' '{program}' >{name}.sh; chmod +x {name}.sh\n");
        }
        let ids =
            self.ok(
                &(script + "remuda submit --file jobs.toml --env RAN=$PWD/ran --reuse=rows --wait")
            );
        assert_eq!(
            Vec::from_iter(self.ok("LC_ALL=C sort edited/ran").lines()),
            self.sheet.predicted()
        );
        let ids = Vec::from_iter(ids.lines().map(str::to_owned));
        for (stage, id) in ids.iter().enumerate() {
            let job =
                Job { id: id.clone(), tasks: self.sheet.tasks(stage), read: Some(ids[0].clone()) };
            self.sheet.jobs[stage].retain(|it| it.id != *id);
            self.sheet.jobs[stage].push(job);
            if self.sheet.jobs[stage].len() > KEPT {
                let old = self.sheet.jobs[stage].remove(0).id;
                self.ok(&format!("remuda forget {old}"));
                self.sheet.jobs[1]
                    .iter_mut()
                    .for_each(|it| _ = it.read.take_if(|read| *read == old));
            }
        }
        for (at, (sample, _, printed)) in self.sheet.tasks(1).iter().enumerate() {
            assert_eq!(self.ok(&format!("cat edited/out/{at}-s{sample}")), *printed);
        }
        self.compare_sheet();
    }

    fn edit(&mut self) {
        let Life { rng, sheet: Sheet { rows, files, programs, .. }, .. } = self;
        let (sample, at) = (rng.usize(..SAMPLES), rng.usize(..rows.len().max(1)));
        match rng.u8(..8) {
            _ if rows.len() < 3 => rows.extend([sample, 0, 1]),
            0 | 1 if rows.len() < 8 => rows.insert(at, sample),
            2 if rows.len() < 8 => rows.push(rows[at]),
            0..=3 => _ = rows.remove(at),
            4 => rows.rotate_left(at),
            5 | 6 => files[rows[at]] ^= 1,
            _ => programs[sample % 2] ^= 1,
        }
    }

    /// Checks that the results are those of a fresh run.
    pub(super) fn compare_sheet(&self) {
        for (name, job) in
            STAGES.iter().zip(&self.sheet.jobs).filter_map(|it| Some((it.0, it.1.last()?)))
        {
            let wanted = String::from_iter(job.tasks.iter().map(|it| it.2.as_str()));
            assert_eq!(self.ok(&format!("remuda logs {name} --stdout")), wanted);
        }
    }
}
