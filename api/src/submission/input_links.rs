//! Warns of a command that walks an input which must stay a link for released scripts. `tar` would pack the link, and `find` miss the file.
//!
//! See `docs/internals/decisions/tasks/links-and-streams.md` for why such inputs stay links.

use client::{CheckedDraft, InputFrom};
use node::input_walks::{Input, Need, Target, Walks, advice_for_link, with_paths_of_shared};

use super::dependencies::ReadResults;

pub(super) fn about_walk(draft: &CheckedDraft, results: &[ReadResults]) -> Option<String> {
    let walks = walks_among_links(draft, results)?;
    let is_missed = |name: &str, target: Target| {
        let has_own_name = entries_of(draft).any(|entry| entry == name)
            || results.iter().any(|input| input.name == name);
        walks.reach(name, target)
            && walks.need_of(Input { name, target, has_own_name }) != Need::Real
    };
    let files = linked_inputs(draft, results);
    // Only a worker knows whether another entry is a file.
    let is_missed_folder = |name: &&str| !files.contains(name) && is_missed(name, Target::Folder);
    let file = files.iter().copied().find(|name| is_missed(name, Target::File));
    let name = file.or_else(|| entries_of(draft).find(is_missed_folder))?;
    Some(advice_for_link(name))
}

/// In release 0.4.0, all inputs were links beside per-task and `job:` inputs.
pub(super) fn has_missed_links_in_release_4(draft: &CheckedDraft, results: &[ReadResults]) -> bool {
    let Some(walks) = walks_among_links(draft, results) else { return false };
    let inputs = draft.draft().inputs.iter().map(|input| &input.name);
    let names = inputs.chain(results.iter().map(|input| &input.name)).map(String::as_str);
    names.chain(entries_of(draft)).any(|name| walks.may_reach(name))
}

/// Returns the walks in the command and its script, if its tasks have folders of inputs of their own.
fn walks_among_links(draft: &CheckedDraft, results: &[ReadResults]) -> Option<Walks> {
    let has_own_folders = !results.is_empty() || entries_of(draft).next().is_some();
    if !has_own_folders || draft.settings().writable_inputs {
        return None;
    }
    let shared = draft.draft().inputs.iter().map(|input| input.name.as_str());
    let shared = shared.filter(|name| entries_of(draft).all(|entry| entry != *name));
    Some(Walks::of(&with_paths_of_shared(&String::from_utf8_lossy(&draft.command_text()), shared)))
}

/// Returns the inputs that are single files.
fn linked_inputs<'a>(draft: &'a CheckedDraft, results: &'a [ReadResults]) -> Vec<&'a str> {
    let inputs = &draft.draft().inputs;
    let names_file = |path: &str| {
        let last = path.rsplit('/').next().unwrap_or_default();
        !last.contains('*') && (last.contains('.') || last == "stdout" || last == "stderr")
    };
    let files = inputs.iter().filter(|input| {
        matches!(&input.from, InputFrom::Local(path) if path.is_file()) || names_file(&input.entry)
    });
    let results = results.iter().filter(|input| names_file(&input.path));
    let names = files.map(|input| &input.name);
    names.chain(results.map(|input| &input.name)).map(String::as_str).collect()
}

/// Returns the inputs of which each task has an entry of its own.
fn entries_of(draft: &CheckedDraft) -> impl Iterator<Item = &str> {
    let of_folders = draft.draft().inputs.iter().filter(|input| !input.entry.is_empty());
    of_folders.map(|input| &input.name).chain(&draft.options().row_inputs).map(String::as_str)
}
