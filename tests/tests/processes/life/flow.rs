//! A flow of three jobs, and its model. Task N of `second` reads task N of `first`, and `merge` reads
//! all of `second`. Each task prints its input, its sample and the version of its program.

use super::model::Life;

pub(super) const NAMES: [&str; 3] = ["first", "second", "merge"];
const SAMPLES: usize = 4;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Queued,
    Done { text: String, version: u32 },
    Exited(u8),
    LackedInput,
    Cancelled,
}

/// One job with its retries.
#[derive(Debug)]
pub(super) struct Whole {
    pub(super) id: String,
    pub(super) outcomes: Vec<Outcome>,
    /// The code with which each task exits when it runs next.
    exit_codes: Vec<u8>,
    version: u32,
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    pub(super) wholes: Vec<Whole>,
    /// The UUIDs of all its jobs that the masters list.
    pub(super) jobs: Vec<String>,
    tag: String,
    is_submitted_again: bool,
}

impl Outcome {
    pub(super) fn text(&self) -> Option<&str> {
        if let Outcome::Done { text, .. } = self { Some(text) } else { None }
    }
}

impl Whole {
    pub(super) fn is_done(&self) -> bool {
        self.outcomes.iter().all(|it| it.text().is_some())
    }

    pub(super) fn waits(&self) -> bool {
        self.outcomes.contains(&Outcome::Queued)
    }
}

impl Flow {
    /// Runs the queued tasks of a job in the model, and then the job that waited for them.
    fn run(&mut self, at: usize) {
        let inputs =
            at.checked_sub(1).map(|it| self.wholes[it].outcomes.clone()).unwrap_or_default();
        let Whole { outcomes, exit_codes, version, .. } = &mut self.wholes[at];
        for (task, outcome) in outcomes.iter_mut().enumerate().filter(|it| *it.1 == Outcome::Queued)
        {
            let input = match at {
                1 => inputs[task].text().map(str::to_owned),
                _ => Some(inputs.iter().filter_map(Outcome::text).collect()),
            };
            *outcome = match (input, exit_codes[task]) {
                (None, _) => Outcome::LackedInput,
                (Some(input), 0) => Outcome::Done {
                    text: format!("{input}s{task} v{version}\n"),
                    version: *version,
                },
                (_, code) => Outcome::Exited(code),
            };
        }
        if self.wholes[at].is_done() && at + 1 < NAMES.len() {
            self.run(at + 1);
        }
    }
}

fn command(at: usize, version: u32) -> String {
    let read = [":", "cat in", "xargs -I% cat in/%/stdout <$REMUDA_PARTS/in"][at];
    format!(
        "-- sh -ec '(exit $(cat $HERE/exit{at}$0)); cd $REMUDA_INPUTS; {read}; echo $0 v{version}' {{sample}}"
    )
}

impl Life {
    /// Takes three steps, and compares all readers after each.
    pub(super) fn work_on_flow(&mut self) {
        for _ in 0..3 {
            let wholes = &self.flow.wholes;
            let broken =
                (0..wholes.len()).filter(|at| !wholes[*at].waits() && !wholes[*at].is_done());
            let broken = self.rng.choice(Vec::from_iter(broken));
            match (broken, wholes.iter().position(Whole::waits), self.rng.u8(..12)) {
                _ if wholes.is_empty() || self.flow.is_submitted_again => self.begin_flow(),
                (None, ..) | (_, _, 0) => self.submit_flow_again(),
                (_, Some(at), 1..4) => self.release(at),
                (Some(at), ..) => self.retry_group(at),
            }
            self.compare_flow();
        }
    }

    fn step(&self, script: &str) -> String {
        println!("           {script:.90}");
        self.ok(script).trim().to_owned()
    }

    fn draw_exit_codes(&mut self, at: usize, codes: &[u8]) -> Vec<u8> {
        let drawn: Vec<u8> = (0..SAMPLES).map(|_| codes[self.rng.usize(..codes.len())]).collect();
        self.ok(&String::from_iter(
            (0..SAMPLES).map(|it| format!("echo {} >exit{at}s{it};", drawn[it])),
        ));
        drawn
    }

    fn submit_flow(&mut self, flags: &str, codes: &[u8]) {
        self.flow.wholes.clear();
        let own = [flags, "--input in=job:first/{task}/stdout", "--input in=job:second"];
        for (at, count) in [SAMPLES, SAMPLES, 1].into_iter().enumerate() {
            let exit_codes = self.draw_exit_codes(at, codes);
            self.ok(&format!("(echo sample; seq -f s%g 0 {}) >sheet", count - 1));
            let id = self.step(&format!(
                "remuda submit --reuse --name {} {} --table sheet --env HERE=$PWD --env TAG={} {}",
                NAMES[at],
                own[at],
                self.flow.tag,
                command(at, 1)
            ));
            if !self.flow.jobs.contains(&id) {
                self.flow.jobs.push(id.clone());
            }
            self.flow.wholes.push(Whole {
                id,
                outcomes: vec![Outcome::Queued; count],
                exit_codes,
                version: 1,
            });
        }
    }

    fn begin_flow(&mut self) {
        let old = self.flow.jobs.join(" ");
        self.ok(&format!(
            "for verb in cancel forget; do for it in {old}; do remuda $verb $it; done; done"
        ));
        self.flow = Flow { tag: self.tag("flow"), ..Flow::default() };
        self.submit_flow("--hold", &[0, 0, 0, 2, 3]);
        let (at, task) = (self.rng.usize(..2), self.rng.usize(..SAMPLES));
        self.step(&format!("remuda cancel {}/{task}", NAMES[at]));
        self.flow.wholes[at].outcomes[task] = Outcome::Cancelled;
        self.release(0);
    }

    /// With or without reuse, the results must be those of a first run without failures.
    fn submit_flow_again(&mut self) {
        let old = self.flow.wholes.remove(0);
        self.submit_flow("", &[0]);
        self.flow.run(0);
        self.flow.is_submitted_again = true;
        let new = &self.flow.wholes[0];
        assert_eq!(old.id == new.id, old.outcomes == new.outcomes, "the reuse of {old:?}");
    }

    fn release(&mut self, at: usize) {
        self.step(&format!("remuda release {}", NAMES[at]));
        self.flow.run(at);
    }

    fn retry_group(&mut self, at: usize) {
        self.flow.wholes[at].exit_codes = self.draw_exit_codes(at, &[0, 0, 0, 0, 0, 2]);
        let (whole, is_repair) = (&mut self.flow.wholes[at], self.rng.u8(..4) == 0);
        let groups: Vec<_> =
            whole.outcomes.iter().filter(|it| it.text().is_none()).cloned().collect();
        let group = self.rng.choice(groups).expect("a task that is not done");
        whole.outcomes.iter_mut().filter(|it| **it == group).for_each(|it| *it = Outcome::Queued);
        whole.version += u32::from(is_repair);
        let repair = if is_repair { command(at, whole.version) } else { String::new() };
        let which = match group {
            Outcome::Exited(code) => format!("--failed --exit-code {code}"),
            Outcome::LackedInput => "--failed --cause input_failed".to_owned(),
            _ => "--cancelled".to_owned(),
        };
        self.flow.jobs.push(self.step(&format!("remuda retry {} {which} {repair}", NAMES[at])));
        self.flow.run(at);
    }
}
