//! Widens the boundary by what the user has named, following this machine's links, and plans the tasks' view.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use node::keys::holds_keys;
use proto::ids::JobId;
use proto::mirror::{Cover, LOCALES, MirrorPlan, RawPath, ZONES};
use template::pattern::Pattern;
use terminal::failure::Failure;

use super::allowed_gaps::AllowedGaps;
use super::boundary::{Boundary, Found, Reach};
use super::covers::{cover_above, cover_of};
use super::installations::software_of;
use super::language;
use super::paths::{is_of_kernel, is_program, program_in, typed_from, typed_path_of};
use super::scripts::CommandCode;
use crate::flags::Run;

/// The most links in one path, as in Linux.
const LINKS: usize = 40;

/// The most covers of a job. Each is a mount for each slot.
const COVERS: usize = 128;

/// The venvs that commands name by their paths, or that tools such as uv find by themselves.
const PROJECT_VENVS: [&str; 2] = [".venv/bin", "venv/bin"];

#[derive(Default)]
pub(crate) struct Grants {
    pub(super) boundary: Boundary,
    /// The current folder, and the git work tree around it or else that folder again.
    pub(super) folder: PathBuf,
    pub(super) project: PathBuf,
    pub(super) included: Vec<PathBuf>,
    /// Each has its target, if it is a link.
    covers: BTreeMap<PathBuf, Option<PathBuf>>,
    /// The files and links that tasks of this run have put in place or relied on, each with its task.
    pub(super) placed: HashMap<PathBuf, (JobId, u64)>,
    plan: MirrorPlan,
}

/// What a value of an item means.
#[derive(Default)]
pub(crate) struct Granted {
    /// The file that it names.
    pub(super) file: Option<PathBuf>,
    pub(super) has_widened: bool,
}

/// A path without links, and the entries through which another one leads there.
struct Walk {
    real: PathBuf,
    ways: Vec<PathBuf>,
}

impl Grants {
    /// `variables` are those that tasks get.
    pub(crate) fn of(
        flags: &Run,
        code: &CommandCode,
        folder: &Path,
        variables: &[(String, OsString)],
    ) -> Result<Grants, Failure> {
        let typed_home = std::env::home_dir().filter(|home| home.is_absolute());
        let home = typed_home.as_ref().and_then(|home| home.canonicalize().ok());
        let home = home.filter(|home| cover_of(home).is_some());
        let ceilings = std::env::var_os("GIT_CEILING_DIRECTORIES").unwrap_or_default();
        let ceilings = Vec::from_iter(std::env::split_paths(&ceilings));
        let mut searched =
            folder.ancestors().take_while(|it| !ceilings.iter().any(|top| top == it));
        let is_project = |above: &&Path| {
            above.join(".git").exists()
                && cover_of(above).is_some()
                && !home.as_ref().is_some_and(|home| home.starts_with(above))
        };
        let state = client::private_folder::of_runs();
        let closed = [Some(state), node::user_folders::state()].into_iter().flatten();
        let mut grants = Grants {
            folder: folder.to_owned(),
            project: searched.find(is_project).unwrap_or(folder).to_owned(),
            included: Vec::new(),
            covers: BTreeMap::new(),
            placed: HashMap::new(),
            plan: MirrorPlan {
                folder: RawPath::of(folder),
                typed_folder: RawPath(typed_path_of(folder).unwrap_or_else(|| folder.to_owned())),
                home: home.clone().map(RawPath),
                locales: language::locales_in(variables),
                zone: language::zone_in(variables),
                ..MirrorPlan::default()
            },
            boundary: Boundary {
                home,
                closed: closed.map(|path| path.canonicalize().unwrap_or(path)).collect(),
                allowed_gaps: AllowedGaps::of(&flags.allow_missing, folder),
                ..Boundary::default()
            },
        };
        let typed_folder = grants.plan.typed_folder.0.clone();
        for path in typed_home.iter().chain([&typed_folder]) {
            grants.walk(path).into_iter().for_each(|walk| _ = grants.open(&walk));
        }
        if !grants.add_tree(&grants.project.clone()) {
            let text =
                format!("tasks cannot start in {}: each worker has its own", folder.display());
            return Err(Failure::usage(text).hint("run from another folder"));
        }
        if grants.boundary.reach(folder, Found::Folder) != Reach::Changeable
            || folder.ancestors().any(holds_keys)
        {
            let text = format!("{} lies among keys, which are never sent", folder.display());
            return Err(Failure::usage(text));
        }
        let Boundary { allowed_gaps, ways, .. } = &mut grants.boundary;
        let above_gaps = allowed_gaps.plain.iter().flat_map(|path| path.ancestors().skip(1));
        ways.extend(above_gaps.filter(|folder| folder.is_dir()).map(Path::to_owned));
        flags.include.iter().try_for_each(|path| grants.include(path))?;
        grants.add_software(flags, code, variables);
        Ok(grants)
    }

    /// Opens an item and the files beside it, if the value is a path. Fails with the reason why tasks cannot have it.
    pub(crate) fn add_item(&mut self, value: &[u8]) -> Result<Granted, String> {
        let typed = self.folder.join(OsStr::from_bytes(value));
        let Some(walk) = self.walk(&typed).filter(|walk| !is_of_kernel(&walk.real)) else {
            return Ok(Granted::default());
        };
        let found = walk.real.symlink_metadata().ok();
        let is_folder = found.as_ref().is_some_and(fs::Metadata::is_dir);
        let above = walk.real.parent().unwrap_or(&walk.real).to_owned();
        let is_inside = |grants: &Grants, folder: &Path| {
            grants.boundary.reach(folder, Found::Folder) == Reach::Changeable
        };
        let has_beside = cover_of(&above).is_some() && above.is_dir();
        if !(has_beside || is_folder && cover_of(&walk.real).is_some()) {
            // A text such as the path of a URL is no file, and a task can hardly mean all of such a folder.
            if found.is_none() || is_folder || self.boundary.allowed_gaps.has(&walk.real) {
                return Ok(Granted::default());
            }
            return Err(format!(
                "each worker has its own {0}: copy the file here, or give --allow-missing {0}",
                node::text::quoted(&above.to_string_lossy())
            ));
        }
        let mut has_widened = self.open(&walk);
        // The folder around the project is not beside `.`.
        if has_beside && !is_inside(self, &above) && !self.folder.starts_with(&walk.real) {
            self.cover(&above);
            has_widened |= self.boundary.beside.insert(above);
        }
        let found_kind = if is_folder { Found::Folder } else { Found::File };
        if found.is_some() && self.boundary.reach(&walk.real, found_kind) != Reach::Changeable {
            self.cover(&walk.real);
            has_widened |= self.boundary.trees.insert(walk.real.clone());
        }
        if self.covers.len() > COVERS {
            return Err(format!("the items lie in more than {COVERS} top folders"));
        }
        self.plan.needs_paths |= value.starts_with(b"/");
        Ok(Granted { file: found.filter(fs::Metadata::is_file).map(|_| walk.real), has_widened })
    }

    /// Returns the plan for the next job.
    pub(super) fn take_plan(&mut self, words: &[Vec<u8>]) -> MirrorPlan {
        let is_top =
            |path: &&PathBuf| !path.ancestors().skip(1).any(|it| self.covers.contains_key(it));
        let covers = self.covers.keys().filter(is_top);
        let cover = |path: &PathBuf| Cover {
            path: RawPath::of(path),
            target: self.covers[path].clone().map(RawPath),
        };
        // This only keeps tasks from workers on which such a path would mean another file.
        let is_named = |folder: &PathBuf| {
            let text = folder.as_os_str().as_bytes();
            words.iter().any(|word| word.windows(text.len()).any(|part| part == text))
        };
        let needs_paths = std::mem::take(&mut self.plan.needs_paths)
            || self.boundary.trees.iter().chain(&self.boundary.home).any(is_named);
        MirrorPlan { covers: covers.map(cover).collect(), needs_paths, ..self.plan.clone() }
    }

    /// Returns true if tasks see this machine's entry at a path, and not the worker's.
    pub(super) fn is_covered(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.covers.contains_key(above))
    }

    /// Returns the boundary in words.
    pub(crate) fn description(&self) -> String {
        let Boundary { trees, patterns, beside, installations, programs, .. } = &self.boundary;
        let name = |path: &PathBuf| typed_from(path, &self.folder);
        let files_in = |path: &PathBuf| format!("the files in {}", name(path));
        let patterns = patterns.iter().map(|(start, pattern)| name(&start.join(pattern.text())));
        let changeable = trees.iter().map(name).chain(patterns).chain(beside.iter().map(files_in));
        let mut text = format!("tasks may read and change {}", listed(changeable.collect()));
        let is_own = |path: &&PathBuf| self.is_covered(path) && !path.starts_with(&self.project);
        let programs = programs.iter().filter(is_own).filter(|it| !self.boundary.is_installed(it));
        let readable = installations.iter().filter(is_own).map(name).chain(programs.map(files_in));
        if let readable @ [_, ..] = &Vec::from_iter(readable)[..] {
            text += &format!("; they may read {}", listed(readable.to_vec()));
        }
        text
    }

    fn include(&mut self, typed: &Path) -> Result<(), Failure> {
        let is_pattern = |part: &OsStr| part.as_bytes().iter().any(|byte| b"*?[{".contains(byte));
        let is_plain = typed.symlink_metadata().is_ok() || !typed.iter().any(is_pattern);
        let start =
            PathBuf::from_iter(typed.iter().take_while(|part| is_plain || !is_pattern(part)));
        let refusal = |why: &str| Failure::usage(format!("--include {}: {why}", typed.display()));
        // Tasks may make it, with the folders above it.
        let whole = self.folder.join(&start);
        let walk = whole
            .ancestors()
            .find_map(|path| self.walk(path).filter(|walk| path == whole || !walk.real.exists()));
        let walk = walk.ok_or_else(|| refusal("no folder leads there"))?;
        let folder =
            if walk.real.is_dir() { &walk.real } else { walk.real.parent().unwrap_or(&walk.real) };
        if cover_of(folder).is_none() {
            return Err(refusal("each worker has its own").hint("copy it into this folder"));
        }
        self.open(&walk);
        self.cover(folder);
        if is_plain {
            self.included.push(walk.real.clone());
            self.boundary.trees.insert(walk.real);
        } else {
            let pattern = PathBuf::from_iter(typed.iter().skip(start.iter().count()));
            self.boundary.patterns.push((walk.real, Pattern::new(&pattern.to_string_lossy())));
        }
        Ok(())
    }

    fn add_software(&mut self, flags: &Run, code: &CommandCode, variables: &[(String, OsString)]) {
        let value = |name: &str| variables.iter().rfind(|it| it.0 == name).map(|it| it.1.clone());
        for folder in [LOCALES, ZONES].map(Path::new) {
            self.boundary.ways.extend(folder.ancestors().map(Path::to_owned));
            self.boundary.installations.insert(folder.to_owned());
        }
        for folder in value("LOCPATH").iter().flat_map(std::env::split_paths) {
            self.add_installation(&folder);
        }
        if flags.image.is_some() || flags.conda.is_some() {
            return;
        }
        let path = value("PATH").or_else(|| std::env::var_os("PATH")).unwrap_or_default();
        let mut unread =
            Vec::from_iter(std::env::split_paths(&path).map(|it| self.folder.join(it)));
        let venvs = [&self.folder, &self.project].map(|it| PROJECT_VENVS.map(|name| it.join(name)));
        unread.extend(venvs.into_iter().flatten());
        let line = code.line();
        let names = BTreeSet::from_iter(code.all().chain([&line]).flat_map(|it| it.programs()));
        let mut seen = BTreeSet::new();
        while let Some(typed) = unread.pop() {
            let Some(walk) = self.walk(&typed) else { continue };
            let is_file = is_program(&walk.real);
            let folder =
                if is_file { walk.real.parent().unwrap_or(&walk.real) } else { &walk.real };
            if !folder.is_dir() || cover_above(folder).is_none() {
                continue;
            }
            self.open(&walk);
            if is_file && !folder.ends_with("bin") {
                // It may lie among the user's own files.
                self.boundary.installations.insert(walk.real);
            } else if seen.insert(folder.to_owned()) {
                self.boundary.programs.insert(folder.to_owned());
                let software = software_of(folder, self.boundary.home.as_deref());
                software.whole.iter().for_each(|whole| self.add_installation(whole));
                unread.extend(software.further);
            }
        }
        let is_installed = |file: PathBuf| {
            let folder = file.parent().and_then(|folder| folder.canonicalize().ok());
            folder.is_some_and(|it| {
                self.boundary.is_installed(&it)
                    || self.boundary.reach(&it, Found::Folder) == Reach::Way
                        && self.boundary.programs.contains(&it)
            })
        };
        let file_of = |name: &str| {
            if name.contains('/') { Some(name.into()) } else { program_in(&path, name) }
        };
        let programs = names.into_iter().filter(|name| *name != "remuda").filter_map(file_of);
        self.plan.needs_installation = programs.into_iter().any(is_installed);
        self.plan.search_path = RawPath(path.into());
    }

    fn add_installation(&mut self, path: &Path) {
        if let Some(walk) = self.walk(path).filter(|walk| cover_above(&walk.real).is_some()) {
            self.open(&walk);
            self.boundary.installations.insert(walk.real);
        }
    }

    /// Returns false for a folder that stays the worker's.
    fn add_tree(&mut self, folder: &Path) -> bool {
        self.boundary.trees.insert(folder.to_owned());
        self.cover(folder)
    }

    fn cover(&mut self, folder: &Path) -> bool {
        let cover = cover_of(folder).filter(|cover| cover.is_dir());
        cover.map(|cover| self.covers.insert(cover.to_owned(), None)).is_some()
    }

    /// Lets tasks take a way. Returns true if they could not before.
    fn open(&mut self, walk: &Walk) -> bool {
        let mut has_widened = false;
        for way in &walk.ways {
            if self.boundary.ways.contains(way)
                || way.starts_with(&self.project)
                    && self.is_covered(way)
                    && !self.plan.is_hidden_at_home(way)
            {
                continue;
            }
            if cover_above(way) == Some(way) {
                let target = way.read_link().ok().and_then(|_| way.canonicalize().ok());
                self.covers.insert(way.clone(), target);
            }
            has_widened |= self.boundary.ways.insert(way.clone());
        }
        has_widened
    }

    /// Follows an absolute path, whose last part need not exist. A link that a task has made widens nothing.
    fn walk(&self, path: &Path) -> Option<Walk> {
        let mut walk = Walk { real: PathBuf::new(), ways: Vec::new() };
        let mut rest =
            Vec::from_iter(path.components().rev().map(|it| PathBuf::from(it.as_os_str())));
        let mut link_count = 0;
        while let Some(part) = rest.pop() {
            match part.components().next()? {
                Component::ParentDir => _ = walk.real.pop(),
                Component::CurDir => {}
                _ => {
                    walk.real.push(part);
                    let is_known = self.folder.starts_with(&walk.real);
                    let found = if is_known { None } else { walk.real.symlink_metadata().ok() };
                    if found.as_ref().is_some_and(fs::Metadata::is_symlink) {
                        link_count += 1;
                        if link_count > LINKS
                            || walk.real.ancestors().any(|it| self.placed.contains_key(it))
                        {
                            return None;
                        }
                        let target = walk.real.read_link().ok()?;
                        rest.extend(
                            target.components().rev().map(|it| PathBuf::from(it.as_os_str())),
                        );
                        walk.ways.push(walk.real.clone());
                        walk.real.pop();
                    } else if is_known || found.is_some_and(|found| found.is_dir()) {
                        walk.ways.push(walk.real.clone());
                    } else if !rest.is_empty() {
                        return None;
                    }
                }
            }
        }
        Some(walk)
    }
}

fn listed(mut names: Vec<String>) -> String {
    const NAMED: usize = 20;
    if let more @ 1.. = names.len().saturating_sub(NAMED) {
        names.truncate(NAMED);
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}
