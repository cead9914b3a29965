//! Gives the run the questions and reports of a worker that lies.

use proto::mirror::{Answer, RawPath};

use super::*;
use crate::mirror::entries::attributes_of;

/// Returns a folder with `secret/file`, and the grants for a `project` beside it that has a link `out` to it.
fn scene() -> (tempfile::TempDir, PathBuf, Grants) {
    let place = tempfile::tempdir().unwrap();
    let top = place.path().canonicalize().unwrap();
    for folder in ["project/.ssh", "project/in", "secret"] {
        fs::create_dir_all(top.join(folder)).unwrap();
        fs::write(top.join(folder).join("file"), "mine").unwrap();
    }
    symlink("../secret", top.join("project/out")).unwrap();
    let mut grants = Grants::default();
    grants.folder = top.join("project");
    grants.boundary.trees.insert(top.join("project"));
    grants.boundary.ways.extend(top.ancestors().map(Path::to_owned));
    (place, top, grants)
}

const OUTSIDE: [&str; 6] = [
    "secret",
    "project/../secret",
    "project/out/",
    "project/out/.",
    "project/.ssh",
    "project/in/../../secret",
];

#[test]
fn no_spelling_of_a_path_shows_what_lies_outside() {
    let (_place, top, grants) = scene();
    for folder in OUTSIDE.map(|folder| top.join(folder)) {
        assert_eq!(grants.listing(&folder, 9), Some(Answer::Refused), "{folder:?}");
        let file = folder.join("file");
        let reach = grants.reach(&file, file.metadata().ok().as_ref());
        assert!(!grants.admits(&file) || reach == Reach::Refused, "{file:?}");
    }
    assert!(matches!(grants.listing(&top.join("project/in"), 9), Some(Answer::Listing(_))));
}

#[test]
fn no_report_changes_what_lies_outside_or_leaves_a_part_of_itself() {
    let (_place, top, grants) = scene();
    let grants = RwLock::new(grants);
    let client = Client::connect(vec![format!("ipc://{}/none", top.display())]).unwrap();
    let mut steps = Transactions::new(&top.join("journal"), top.join("logs"));
    let mut is_applied = |removals: Vec<Original>, placements: Vec<Placement>| {
        let origin = Origin { job: JobId(1), task: 0, is_adopted: false, is_in_turn: false };
        let writers = &mut Writers::new();
        let mut homecoming = Homecoming {
            client: &client,
            steps: &mut steps,
            writers,
            umask: 0o022,
            origin,
            new_trees: Vec::new(),
        };
        let report = Report { removals, placements, refused: Vec::new() };
        let applied = homecoming.apply(&grants, &report, &[], &mut None);
        steps.end(false).unwrap();
        applied.is_ok()
    };
    let seen = |path: &Path| Original {
        path: RawPath::of(path),
        attributes: attributes_of(&path.symlink_metadata().unwrap(), true),
    };
    let own = top.join("project/new");
    assert!(is_applied(
        vec![seen(&top.join("project/in/file"))],
        vec![Placement::new(&own, Body::NewFolder)]
    ));
    for folder in OUTSIDE.map(|folder| top.join(folder)) {
        let file = folder.join("file");
        let kept = |path: &Path, original| Placement {
            original: Some(seen(original)),
            ..Placement::new(path, Body::Kept)
        };
        let link = Placement::new(&own, Body::NewLink(RawPath::of(&folder)));
        for placements in [
            vec![Placement::new(&folder.join("new"), Body::NewFolder)],
            vec![Placement { mode: Some(0o777), ..kept(&folder, &folder) }],
            vec![Placement { is_moved: true, ..kept(&own, &file) }],
            vec![Placement::new(&own, Body::HardLink(RawPath::of(&file)))],
            vec![link.clone()],
            vec![link, Placement::new(&own.join("new"), Body::NewFolder)],
        ] {
            assert!(!is_applied(Vec::new(), placements.clone()), "{placements:?}");
        }
        assert!(!is_applied(vec![seen(&file)], Vec::new()), "{file:?}");
    }
    let count = |folder: &str| fs::read_dir(top.join(folder)).unwrap().count();
    assert_eq!(["project", "project/.ssh", "project/in", "secret"].map(count), [3, 1, 1, 1]);
}
