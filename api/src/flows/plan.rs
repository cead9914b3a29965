//! Brings the facts about a flow and its earlier runs to its planner, for the first round.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::logic::jobs::Submission;
use client::planning::News;
use client::reads::{Judgement, ReadCheck};
use client::{Client, content_id};
use proto::description::JobDescription;
use proto::flow::{InputKind, StepRules};
use proto::ids::FileId;
use proto::messages::open::Closing;

use super::earlier::read_earlier;
use super::files::StoredFiles;
use super::graph::Graph;
use super::history::History;
use super::parts::Naming;
use super::planner::earlier::{EarlierTasks, StepTerms, Verdict, hash_of};
use super::planner::{Flow, Planner};
use super::project_files::ProjectFiles;
use super::step::{ROWS_INPUT, Step};
use crate::blocking::Cluster;
use crate::error::Result;

/// A flow whose files are stored.
pub(super) struct StoredFlow<'a> {
    pub(super) graph: &'a Graph,
    pub(super) naming: Arc<Naming>,
    pub(super) files: Arc<StoredFiles>,
    pub(super) project: ProjectFiles<'a>,
    /// Those of the steps that run, by their positions.
    pub(super) templates: BTreeMap<usize, Template>,
    pub(super) fresh: &'a [String],
    /// The positions of the steps of `--accept`.
    pub(super) accepted: &'a BTreeSet<usize>,
}

/// The job of a step, without tasks.
pub(super) struct Template {
    pub(super) submission: Submission,
    pub(super) description: JobDescription,
    /// A hash of what it contributes to results.
    pub(super) fingerprint: u128,
}

impl Step {
    pub(super) fn rules(&self) -> StepRules {
        StepRules {
            inputs: self.inputs.iter().map(|input| input.rule.clone()).collect(),
            skip_codes: self.spec.skip_codes.clone(),
            optional_outputs: self.spec.optional_outputs.clone(),
            links_inputs: self.spec.links_inputs,
        }
    }
}

impl StoredFlow<'_> {
    fn terms(&self, position: usize) -> StepTerms {
        let step = &self.graph.steps[position];
        let Some(template) = self.templates.get(&position) else { return StepTerms::default() };
        let mut rules = step.rules();
        rules.inputs.retain(|rule| rule.name != ROWS_INPUT && rule.kind != InputKind::Included);
        let skip_codes = std::mem::take(&mut rules.skip_codes);
        let included = step.included().map(|path| {
            let files =
                self.files.by_text.get(path.to_str().unwrap_or_default()).into_iter().flatten();
            (path, Vec::from_iter(files.map(|file| (file.file, file.mode))))
        });
        let included = Vec::from_iter(included);
        StepTerms {
            is_temporary: step.spec.is_temporary,
            step_key: hash_of(&(template.fingerprint, rules)),
            // Format 5 has recorded none.
            included: if included.is_empty() { 0 } else { hash_of(&included) },
            limits: hash_of(&(step.spec.template.settings.words(), &skip_codes)),
            accepts: self.accepted.contains(&position),
            skip_codes,
        }
    }

    /// Returns the planner with all decisions that need no new result, or `None` if it has added keys to `lost`.
    pub(super) fn first_round(
        &self,
        cluster: &Cluster,
        history: &History,
        lost: &mut BTreeSet<u128>,
        (client, reads): (&Client, &mut ReadCheck<'_>),
    ) -> Result<Option<Planner>> {
        let terms =
            Vec::from_iter((0..self.graph.steps.len()).map(|position| self.terms(position)));
        let mut earlier = read_earlier(cluster, history, reads)?;
        self.judge(&mut earlier, &terms, client, reads)?;
        earlier.lost.clone_from(lost);
        let flow = Flow {
            steps: self.graph.steps.clone(),
            naming: self.naming.clone(),
            files: self.files.clone(),
            jobs: terms.iter().map(|_| client::new_job_id()).collect::<Result<_, _>>()?,
            terms,
            fresh: self.fresh.to_vec(),
            random: client::new_job_id()?.0,
        };
        let mut planner = Planner::new(flow, earlier);
        let mut wanted = planner.advance(News::default())?;
        while !wanted.is_empty() {
            let mut news = News::default();
            for file in wanted {
                match file.read(cluster.client()) {
                    Err(error) if error.is_of_gone_data() && lost.insert(file.key) => {
                        return Ok(None);
                    }
                    content => news.files.insert(file.content, content?),
                };
            }
            wanted = planner.advance(news)?;
        }
        let closings = planner.closings();
        for (key, task) in &planner.earlier.by_key {
            let may_be_kept = |verdict: &Verdict| {
                !matches!(verdict.judgement, Judgement::Run(..))
                    && (planner.earlier.is_taken(*key)
                        || self.accepted.contains(&verdict.step)
                        || closings[verdict.step] == Closing::Open)
            };
            if task.verdicts.iter().any(may_be_kept) {
                task.made.iter().for_each(|made| reads.add_gaps(&made.trace));
            }
        }
        Ok(Some(planner))
    }

    /// Compares what each earlier task has read, for each step that may take its result.
    fn judge(
        &self,
        earlier: &mut EarlierTasks,
        terms: &[StepTerms],
        client: &Client,
        reads: &mut ReadCheck<'_>,
    ) -> Result<()> {
        for (&position, template) in &self.templates {
            let step = &self.graph.steps[position];
            let terms = &terms[position];
            if !step.spec.reuses || self.fresh.contains(&step.spec.name) {
                continue;
            }
            let in_project = |read: &_| self.project.state(read, step);
            let mut shared_paths = BTreeMap::new();
            for task in earlier.by_key.values_mut() {
                let (name, old_terms) = &*task.step;
                let may_take = old_terms.step_key == terms.step_key
                    || terms.accepts && *name == step.spec.name;
                let (Some(made), true) = (&task.made, may_take) else { continue };
                let judgement = reads.judge_trace(
                    &made.trace,
                    &template.description,
                    &in_project,
                    terms.accepts,
                )?;
                match &judgement {
                    Judgement::Run(..) => {}
                    _ if !terms.is_temporary => _ = earlier.takers.insert(position),
                    kept => {
                        earlier.takers.insert(position);
                        add_traces(&mut earlier.traces, (&made.trace, kept), client, reads)?;
                    }
                }
                let shared_path = made.trace.iter().find_map(|part| {
                    let path =
                        || reads.shared_path(&[*part]).map(|path| path.display().to_string());
                    shared_paths.entry(*part).or_insert_with(path).clone()
                });
                task.verdicts.push(Verdict { step: position, judgement, shared_path });
            }
        }
        Ok(())
    }
}

/// Adds the contents of a trace that is kept, or of the one that takes its place.
fn add_traces(
    traces: &mut BTreeMap<FileId, Vec<u8>>,
    (trace, judgement): (&[FileId], &Judgement),
    client: &Client,
    reads: &ReadCheck<'_>,
) -> Result<()> {
    if let Judgement::KeepWith(renewed) = judgement {
        for part in renewed {
            if let Entry::Vacant(new) = traces.entry(content_id(part)?) {
                new.insert(client.read_output(part)?);
            }
        }
        return Ok(());
    }
    for part in trace {
        if !traces.contains_key(part) {
            traces.extend(reads.encoded(*part).map(|bytes| (*part, bytes)));
        }
    }
    Ok(())
}
