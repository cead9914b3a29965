//! Gives the inputs of a flow's task their paths, which depend only on rows and names.

use std::collections::{BTreeMap, BTreeSet};

use client::OutputMatch;
use node::text::tidy_path;
use proto::flow::{INPUTS_FOLDER, InputKind, InputRule, TimesByPath};
use proto::segment::{Output, OutputContent};
use proto::status::OutputKind;

use crate::inputs::step::InputFile;

#[derive(Debug, Default)]
pub(crate) struct StepLayout {
    /// All files, with their paths from the working folder.
    pub(crate) outputs: Vec<Output>,
    /// The paths of each input.
    pub(crate) paths: Vec<Vec<Vec<u8>>>,
    /// The times that the files had where they were made, as far as those are known.
    pub(crate) times: TimesByPath,
    /// The files of the inputs by their folders, in the order of the rows.
    pub(crate) folders: Vec<FolderOfFiles>,
}

/// An input that is a folder, or the folder of a row's single files.
#[derive(Debug)]
pub(crate) struct FolderOfFiles {
    /// With a slash at its end.
    pub(crate) path: Vec<u8>,
    /// The paths of its files from there.
    pub(crate) names: Vec<Vec<u8>>,
}

/// A file or folder at its path.
struct Placed<'a> {
    input: usize,
    file: &'a OutputMatch,
}

/// Inputs share their folders, so that an index from another step lies beside its file. Those whose paths
/// clash get folders with their own names. The error is a message for the user.
pub(crate) fn lay_out(rules: &[InputRule], files: &[Vec<InputFile>]) -> Result<StepLayout, String> {
    let mut apart = BTreeSet::new();
    loop {
        let clashing = match place(rules, files, &apart) {
            Ok(layout) => return Ok(layout),
            Err(clashing) => clashing,
        };
        if clashing.is_subset(&apart) {
            let names = Vec::from_iter(clashing.iter().map(|input| &rules[*input].name));
            return Err(format!(
                "different files of the inputs {names:?} would have the same path"
            ));
        }
        apart.extend(clashing);
    }
}

/// Fails with the inputs that clash.
fn place(
    rules: &[InputRule],
    files: &[Vec<InputFile>],
    apart: &BTreeSet<usize>,
) -> Result<StepLayout, BTreeSet<usize>> {
    let path_of = |input: usize, folder: &str, file: &OutputMatch| {
        let rule = &rules[input];
        if rule.kind == InputKind::Included {
            return rule.name.clone().into_bytes();
        }
        let own = if apart.contains(&input) { rule.name.as_str() } else { "" };
        tidy_path(
            &[format!("{INPUTS_FOLDER}/{own}/{folder}/").as_bytes(), file.file_name()].concat(),
        )
    };
    let all = || {
        files
            .iter()
            .enumerate()
            .flat_map(|(input, files)| files.iter().map(move |file| (input, file)))
    };
    let mut placed = BTreeMap::new();
    let mut clashing = BTreeSet::new();
    let mut paths = vec![Vec::new(); rules.len()];
    let mut times = TimesByPath::new();
    let mut folders = Vec::<FolderOfFiles>::new();
    let mut folder_positions = BTreeMap::new();
    for (input, InputFile { folder, file, times: own_times, .. }) in all() {
        let path = path_of(input, folder, file);
        if !own_times.is_empty() {
            let files = file.outputs.iter().zip(file.moved_to(&path));
            let files = files.filter(|(output, _)| output.kind == OutputKind::File);
            times.extend(
                files.filter_map(|(old, new)| Some((new.name, *own_times.get(&old.name)?))),
            );
        }
        for (old, new) in file.outputs.iter().zip(file.moved_to(&path)) {
            if old.kind != OutputKind::File || rules[input].kind == InputKind::Included {
                continue;
            }
            let name = if old.name.is_empty() { file.file_name() } else { &old.name };
            let Some(above) = new.name.strip_suffix(name) else { continue };
            let position = *folder_positions.entry(above.to_vec()).or_insert_with(|| {
                folders.push(FolderOfFiles { path: above.to_vec(), names: Vec::new() });
                folders.len() - 1
            });
            folders[position].names.push(name.to_vec());
        }
        paths[input].push(path.clone());
        if let Some(other) = placed.insert(path, Placed { input, file }) {
            clashing.extend([input, other.input]);
        }
    }
    // An index that the step names wins over one that merely came along.
    for (input, InputFile { folder, indexes, .. }) in all() {
        for file in indexes {
            placed.entry(path_of(input, folder, file)).or_insert(Placed { input, file });
        }
    }
    let mut outputs = Vec::new();
    for (path, Placed { input, file }) in &placed {
        let mut above = (0..path.len()).filter(|end| path[*end] == b'/');
        if let Some(other) = above.find_map(|end| placed.get(&path[..end])) {
            clashing.extend([*input, other.input]);
        }
        if file.outputs.is_empty() {
            let content = OutputContent::Packed(Vec::new());
            outputs.push(Output {
                kind: OutputKind::Folder,
                name: path.clone(),
                mode: 0o755,
                is_cut: false,
                content,
            });
        }
        outputs.extend(file.moved_to(path));
    }
    outputs.sort_by(|one, other| one.name.cmp(&other.name));
    if clashing.is_empty() {
        Ok(StepLayout { outputs, paths, times, folders })
    } else {
        Err(clashing)
    }
}
