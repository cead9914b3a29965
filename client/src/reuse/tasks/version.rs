//! Says what the tasks of one job, or of one of its retries, share and what each of them reads.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use node::logic::numbering::Numbering;
use proto::description::{
    FullDescription, Input, InputSource, JobDescription, Options, PATH_BYTES, Program,
    ResultsInput, Runtime, WORKDIR_INPUT,
};
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::segment::Output;
use proto::status::{BlockKind, OutputKind};
use proto::tree::{Entry, Folder, Node};

use super::origins::Origins;
use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::files::FilePlanner;
use crate::logic::jobs::JobSelector;
use crate::named_files::has;
use crate::output_paths::{OutputAt, at, output_path};
use crate::outputs::{content_id, output_length};
use crate::reuse::identity::{affecting_results, remove_single_thread};
use crate::upload::JobTasks;
use crate::upload::placeholders;

/// A 128-bit hash.
pub(super) type Fingerprint = u128;

pub(super) fn fingerprint_of(parts: &[&[u8]]) -> Fingerprint {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend((part.len() as u64).to_le_bytes());
        bytes.extend(*part);
    }
    Digest::of(BlockKind::Content, &bytes).file_id().0
}

/// A description whose files are all named by their content.
pub(super) struct Version<'a> {
    pub(super) job: JobDescription,
    pub(super) options: Options,
    pub(super) replica_count: u8,
    /// The whole jobs that it waits for without reading them.
    pub(super) unread: BTreeSet<JobId>,
    pub(super) tasks: &'a JobTasks,
    origins: Numbering,
}

/// Reads trees, each once.
pub(super) struct Trees<'a> {
    pub(super) client: &'a Client,
    pub(super) read: BTreeMap<FileId, Rc<Folder>>,
}

impl<'a> Version<'a> {
    pub(super) fn of(
        client: &Client,
        (full, script): (FullDescription, &[u8]),
        tasks: &'a JobTasks,
    ) -> Result<Version<'a>, ClientError> {
        let mut options = full.options().affecting_results();
        let replica_count = full.description.replica_count;
        let mut job = affecting_results(client.whole_description(full.description)?, &options);
        if let Runtime::Command { program: program @ Program::Inline, .. } = &mut job.runtime {
            *program = Program::File(FilePlanner::plan(script)?.file);
        }
        remove_single_thread(&mut job);
        // The columns that name files count through those files, and a repair does not list them.
        let texts = placeholders::texts(&job, &options).join(&0);
        let is_used = |it: &(u32, String)| has(&texts, &format!("{{{}}}", it.1));
        options.columns.iter_mut().for_each(|columns| columns.retain(is_used));
        options.byte_variables.sort();
        options.results.sort_by(|one, other| one.name.cmp(&other.name));
        let mut unread = BTreeSet::new();
        for after in &options.after {
            unread.insert(match client.status(JobSelector::Id(after.job)) {
                Err(error) if error.is_of_missing_job() => after.job,
                status => client.first_job(&status?)?,
            });
        }
        unread.retain(|job| options.results.iter().all(|it| it.job != *job));
        Ok(Version {
            job,
            options,
            replica_count,
            unread,
            tasks,
            origins: Numbering::of(tasks.origins.iter().cloned()),
        })
    }

    /// Names the first thing that all tasks share and that `old` has in another way.
    pub(super) fn difference(&self, old: &Version<'_>, trees: &mut Trees<'_>) -> Option<String> {
        let own = &self.options;
        let other = &old.options;
        let shape = |it: &Version<'_>| {
            let files = it.job.inputs.iter().map(|it| (it.name.clone(), it.entry.is_empty()));
            let results = it.options.results.iter().map(|it| (it.name.clone(), it.path.is_empty()));
            let flags = (it.options.has_stdin, it.options.has_image, it.options.has_conda);
            (Vec::from_iter(files), Vec::from_iter(results), it.options.row_inputs.clone(), flags)
        };
        let (program, arguments) = match (&self.job.runtime, &old.job.runtime) {
            (
                Runtime::Command { program, arguments },
                Runtime::Command { program: a, arguments: b },
            ) => (program != a, arguments != b),
            (own, other) => (own != other, false),
        };
        let mut variables = self.job.environment.iter().chain(&old.job.environment);
        let variable = variables
            .find(|it| !(self.job.environment.contains(it) && old.job.environment.contains(it)));
        let differences = [
            (program, "the program differs".to_owned()),
            (arguments || own.fills_inputs != other.fills_inputs, "the arguments differ".into()),
            (variable.is_some(), variable.map(|it| named_variable(&it.0)).unwrap_or_default()),
            (own.byte_variables != other.byte_variables, "a variable differs".into()),
            (own.columns != other.columns, "the columns differ".into()),
            (
                (&own.start, own.reads_parts) != (&other.start, other.reads_parts)
                    || shape(self) != shape(old),
                "the inputs differ".into(),
            ),
            (
                (&self.job.outputs, own.fills_outputs, own.keeps_only_changed)
                    != (&old.job.outputs, other.fills_outputs, other.keeps_only_changed),
                "the outputs differ".into(),
            ),
            (
                (&own.secrets, own.has_access, own.is_transfer)
                    != (&other.secrets, other.has_access, other.is_transfer),
                "the secrets differ".into(),
            ),
            (self.unread != old.unread, "it waits for another job, which it does not read".into()),
            // The rows above only give better reasons. This one also sees any future option.
            (self.shared_options() != old.shared_options(), "an option differs".into()),
        ];
        let found = differences.into_iter().find(|it| it.0).map(|it| it.1);
        found.or_else(|| {
            let mut pairs = self.job.inputs.iter().zip(&old.job.inputs);
            let (input, before) =
                pairs.find(|it| it.0.entry.is_empty() && it.0.source != it.1.source)?;
            let path = trees.first_difference(&input.source, &before.source);
            Some(match (path, input.name.as_str()) {
                (Some(path), WORKDIR_INPUT) => format!("{path} in the folder of --workdir differs"),
                (Some(path), name) => format!("{path} in the input {name:?} differs"),
                (None, name) => format!("the input {name:?} differs"),
            })
        })
    }

    /// Returns the options without those that name other jobs, whose results are compared for each task.
    fn shared_options(&self) -> Options {
        let mut options = self.options.clone();
        options.after.clear();
        options.after_each.clear();
        options.results.clear();
        options
    }

    /// Returns a path with the values of a task in it.
    pub(super) fn path_of(&self, task: u32, pattern: &str) -> Vec<u8> {
        let origin = self.origins.number(task.into()).unwrap_or_default();
        let values = self.tasks.values(origin, self.options.columns.as_deref());
        values.fill(pattern.as_bytes(), PATH_BYTES).unwrap_or_default()
    }

    /// Returns the name and the fingerprint of a task's entry of an input, or `None` if it has no such entry.
    pub(super) fn entry(
        &self,
        input: &Input,
        task: u32,
        trees: &mut Trees<'_>,
    ) -> Result<Option<(Vec<u8>, Fingerprint)>, ClientError> {
        let InputSource::Tree { tree, .. } = input.source else { return Ok(None) };
        let path = node::text::tidy_path(&self.path_of(task, &input.entry));
        let Some(mut entry) = trees.find(tree, &path)? else { return Ok(None) };
        let mut name = path.clone();
        if self.options.row_inputs.contains(&input.name) {
            let only = trees.folder(&entry.node)?.and_then(|it| it.entries().first().cloned());
            let Some(only) = only else { return Ok(Some((Vec::new(), 0))) };
            (name, entry) = (only.name.clone(), only);
        }
        let mut leaves = false;
        let print = trees.fingerprint(&entry, 0, &mut leaves)?;
        // Through such a link, a task reads other entries of the tree.
        let around = if leaves { tree.0 } else { 0 };
        Ok(Some((name, fingerprint_of(&[&print.to_le_bytes(), &around.to_le_bytes()]))))
    }

    /// Returns the fingerprint of what each of these tasks reads of another job, if that job has it.
    pub(super) fn results(
        &self,
        client: &Client,
        (input, other): (&ResultsInput, &Origins),
        tasks: &[u32],
    ) -> Result<Vec<Option<Fingerprint>>, ClientError> {
        if input.path.is_empty() {
            return Ok(vec![fingerprint_of_all(client, other)?; tasks.len()]);
        } else if !input.path.contains('{') && tasks.len() > 1 {
            return Ok(vec![self.results(client, (input, other), &tasks[..1])?[0]; tasks.len()]);
        }
        let address = |task: u32| {
            let path = self.path_of(task, &input.path.replace("{task}", &task.to_string()));
            let mut parts = path.splitn(2, |it| *it == b'/');
            let number: u32 = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
            Some((number, parts.next().unwrap_or_default().to_vec()))
        };
        let readers = tasks.iter().enumerate().filter_map(|(at, it)| Some((address(*it)?.0, at)));
        let mut readers = Vec::from_iter(readers);
        let mut prints = vec![None; tasks.len()];
        readers.sort_unstable();
        other.read(
            client,
            &Vec::from_iter(readers.iter().map(|it| it.0)),
            &mut |read, stored| {
                let mut outputs = stored.1;
                client.expand(&mut outputs)?;
                let own = &readers[readers.partition_point(|it| it.0 < read)..];
                for (_, place) in own.iter().take_while(|it| it.0 == read) {
                    let path = address(tasks[*place]).unwrap_or_default().1;
                    prints[*place] = match at(outputs.clone(), &path) {
                        Some(OutputAt::One(output)) => Some(fingerprint_of_outputs(&[output])?),
                        Some(OutputAt::Folder(outputs)) => Some(!fingerprint_of_outputs(&outputs)?),
                        None => None,
                    };
                }
                Ok(())
            },
        )?;
        Ok(prints)
    }
}

fn named_variable(name: &str) -> String {
    match name {
        proto::description::SCRIPTS_VARIABLE => {
            "a script at an absolute path was edited, or not compared before".to_owned()
        }
        _ => format!("the variable {name} differs"),
    }
}

/// Returns the fingerprint of all results of a job, if it has all.
fn fingerprint_of_all(client: &Client, job: &Origins) -> Result<Option<Fingerprint>, ClientError> {
    let tasks = Vec::from_iter(job.reused());
    if tasks.len() < job.decisions.len().max(1) {
        return Ok(None);
    }
    let mut prints = vec![[0; 16]; tasks.len()];
    job.read(client, &tasks, &mut |task, (_, mut outputs)| {
        client.expand(&mut outputs)?;
        prints[task as usize] = fingerprint_of_outputs(&outputs)?.to_le_bytes();
        Ok(())
    })?;
    Ok(Some(fingerprint_of(&[prints.as_flattened()])))
}

fn fingerprint_of_outputs(outputs: &[Output]) -> Result<Fingerprint, ClientError> {
    let is_stream = |it: &Output| matches!(it.kind, OutputKind::Stdout | OutputKind::Stderr);
    let mut prints = Vec::new();
    for it in outputs.iter().filter(|it| !is_stream(it) || output_length(it) > 0) {
        let facts = [it.kind.to_wire(), (it.mode & 0o100 != 0).into(), it.is_cut.into()];
        let content = content_id(it)?.0.to_le_bytes();
        prints.push(fingerprint_of(&[output_path(it), &facts, &content]).to_le_bytes());
    }
    prints.sort_unstable();
    Ok(fingerprint_of(&[prints.as_flattened()]))
}

impl Trees<'_> {
    pub(super) fn tree(&mut self, tree: FileId) -> Result<Rc<Folder>, ClientError> {
        if !self.read.contains_key(&tree) {
            self.read.insert(tree, Rc::new(self.client.read_tree(tree)?));
        }
        Ok(Rc::clone(&self.read[&tree]))
    }

    pub(super) fn folder(&mut self, node: &Node) -> Result<Option<Rc<Folder>>, ClientError> {
        match node {
            Node::Folder(folder) => Ok(Some(Rc::new(folder.clone()))),
            Node::Tree { tree, .. } => self.tree(*tree).map(Some),
            Node::File { .. } | Node::Link { .. } => Ok(None),
        }
    }

    fn find(&mut self, tree: FileId, path: &[u8]) -> Result<Option<Entry>, ClientError> {
        let root = self.tree(tree)?;
        let mut rest = path;
        let mut folder = &*root;
        loop {
            let mut parts = rest.splitn(2, |it| *it == b'/');
            let Some(entry) = parts.next().and_then(|it| folder.entry(it)) else { return Ok(None) };
            match (&entry.node, parts.next()) {
                (Node::Link { .. }, _) | (Node::File { .. }, Some(_)) => return Ok(None),
                (_, None) => return Ok(Some(entry.clone())),
                (Node::Folder(inner), Some(inside)) => (folder, rest) = (inner, inside),
                (Node::Tree { tree, .. }, Some(inside)) => return self.find(*tree, inside),
            }
        }
    }

    /// Returns the fingerprint of an entry that is `depth` folders below a task's own. Sets `leaves` if a
    /// link leads out of that.
    fn fingerprint(
        &mut self,
        entry: &Entry,
        depth: usize,
        leaves: &mut bool,
    ) -> Result<Fingerprint, ClientError> {
        let (kind, content) = match &entry.node {
            Node::File { file, .. } => (b'f', file.0.to_le_bytes().to_vec()),
            Node::Link { target } => {
                let ups = target.split(|it| *it == b'/').filter(|it| *it == b"..").count();
                *leaves |= ups >= depth;
                (b'l', target.clone())
            }
            node => {
                let depth = crate::tree::deeper(depth)?;
                let mut all = Vec::new();
                for inner in self.folder(node)?.iter().flat_map(|it| it.entries()) {
                    all.extend(self.fingerprint(inner, depth, leaves)?.to_le_bytes());
                }
                (b'd', all)
            }
        };
        let modified = entry.modified.map(|it| format!("{it:?}")).unwrap_or_default();
        let facts = [kind, (entry.mode & 0o100 != 0).into()];
        Ok(fingerprint_of(&[&entry.name, &facts, modified.as_bytes(), &content]))
    }

    /// Returns the path of an entry in which two trees differ. It serves only a message.
    fn first_difference(&mut self, one: &InputSource, other: &InputSource) -> Option<String> {
        let (InputSource::Tree { tree: one, .. }, InputSource::Tree { tree: other, .. }) =
            (one, other)
        else {
            return None;
        };
        let mut folders = [self.tree(*one).ok()?, self.tree(*other).ok()?];
        let mut path = Vec::new();
        loop {
            let [one, other] = folders.clone();
            let mut names = one.entries().iter().chain(other.entries()).map(|it| &it.name);
            let name = names.find(|it| one.entry(it) != other.entry(it));
            path.extend(name.map(|it| String::from_utf8_lossy(it).into_owned()));
            let mut inner = |it: &Folder| self.folder(&it.entry(name?)?.node).ok()?;
            match [inner(&one), inner(&other)] {
                [Some(one), Some(other)] => folders = [one, other],
                _ => return Some(path.join("/")).filter(|it| !it.is_empty()),
            }
        }
    }
}
