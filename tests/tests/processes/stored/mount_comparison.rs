//! Compares a real source tree with its plain mount and its EROFS mount, using real programs and
//! single file operations.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::{Need, has};

use crate::support::cluster::Cluster;
use crate::tasks::images::{BothMounts, client_of, is_possible, put};

const SMALL: &[&str] = &["--masters", "1", "--balancers", "1", "--storage", "2", "--workers", "0"];

/// The number of random operations per thread.
const OPERATIONS: usize = 400;

/// Returns the standard output of a shell command that must succeed without error output.
#[track_caller]
fn shell(folder: &Path, script: &str) -> String {
    let mut command = Command::new("bash");
    command.args(["-e", "-o", "pipefail", "-c", script]).current_dir(folder);
    let output = command.output().expect("run a shell");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && complaint.is_empty(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Copies this repository's sources into a new Git repository, and adds a file of several blocks.
#[track_caller]
fn make_sources(folder: &Path) {
    fs::create_dir(folder).expect("make a folder");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let script = format!(
        "git ls-files -z | while IFS= read -r -d '' it; do [ -e \"$it\" ] && printf '%s\\0' \"$it\"; \
         done | tar --null -T - -cf - | tar -C '{}' -xf -",
        folder.display()
    );
    shell(&root, &script);
    let git = "git -c user.name=test -c user.email=test@localhost -c init.defaultBranch=main";
    shell(folder, &format!("{git} init -q; {git} add -A; {git} commit -q -m sources"));
    let large: Vec<u8> = (0..9_500_000u32).map(|at| (at % 251) as u8).collect();
    fs::write(folder.join(".git/large"), large).expect("make a file");
}

/// Runs one operation on a path. Returns bytes to compare, or the errno.
fn operate(path: &Path, operation: u8, (offset, length): (u64, usize)) -> Result<Vec<u8>, i32> {
    let done = match operation {
        0 => fs::symlink_metadata(path).map(|it| {
            let size = if it.is_dir() { 0 } else { it.len() };
            format!("{:o} {size} {} {}", it.mode(), it.mtime(), it.mtime_nsec()).into_bytes()
        }),
        1 => fs::read_dir(path).map(|list| {
            let mut names: Vec<_> = list.flatten().map(|it| it.file_name()).collect();
            names.sort();
            names.iter().flat_map(|name| [name.as_bytes(), b"/"].concat()).collect()
        }),
        2 => fs::read_link(path).map(|target| target.as_os_str().as_bytes().to_vec()),
        3 => fs::metadata(path.join("absent")).map(|_| Vec::new()),
        _ => fs::File::open(path).and_then(|file| {
            let mut bytes = vec![0; length];
            let count = file.read_at(&mut bytes, offset)?;
            bytes.truncate(count);
            Ok(bytes)
        }),
    };
    done.map_err(|error| error.raw_os_error().unwrap_or_default())
}

/// Runs the same random operations on a folder and its mount, and compares the results.
#[track_caller]
fn walk(folder: &Path, shown: &Path, paths: &[PathBuf], seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    for _ in 0..OPERATIONS {
        let path = &paths[random.usize(..paths.len())];
        let place = (random.u64(..12_000), random.usize(..200_000));
        let place = if path.ends_with("large") { (place.0 * 800, place.1) } else { place };
        let operation = random.u8(..8);
        let (wanted, found) = (
            operate(&folder.join(path), operation, place),
            operate(&shown.join(path), operation, place),
        );
        assert!(found == wanted, "seed {seed}, operation {operation} at {place:?} of {path:?}");
    }
}

#[test]
#[ignore = "make test-long"]
fn a_source_tree_looks_the_same_in_plain_and_erofs_mounts() {
    if !is_possible() || !has(Need::Rsync) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    make_sources(&folder);
    let list = shell(&folder, "find . -mindepth 1 -printf '%P\\n'");
    let paths: Vec<PathBuf> = list.lines().map(PathBuf::from).collect();
    let client = client_of(&cluster);
    let tree = put(&client, &folder);
    let both = BothMounts::start(cluster.place(), &client);
    let (plain, image) = both.show(1, &[("data".to_owned(), tree)]);

    let archive = "find . -mindepth 1 -print0 | LC_ALL=C sort -z | tar --no-recursion --null -T - \
                   --owner=0 --group=0 --numeric-owner -cf - | sha256sum";
    let digests =
        "find . -type f -print0 | xargs -0 -n 50 -P 8 sha256sum | LC_ALL=C sort | sha256sum";
    let wanted = (shell(&folder, archive), shell(&folder, digests));
    fs::write(
        cluster.place().join("main.c"),
        "#include <remuda.h>\nint main(void) { return 0; }\n",
    )
    .unwrap();
    for (way, shown) in [("plain", plain.join("data")), ("image", image.join("data"))] {
        // Several threads read at once while the cache is cold.
        std::thread::scope(|scope| {
            for seed in 0..4 {
                let (folder, shown, paths) = (&folder, &shown, &paths);
                scope.spawn(move || walk(folder, shown, paths, seed));
            }
        });
        assert_eq!(shell(&shown, digests), wanted.1, "{way}");
        assert_eq!(shell(&shown, archive), wanted.0, "{way}");
        // Git's index has different inode numbers, so Git compares the content of every file.
        let git = "git --no-optional-locks -c safe.directory='*'";
        assert_eq!(shell(&shown, &format!("{git} status --porcelain")), "", "{way}");
        assert_eq!(shell(&shown, &format!("{git} log --format=%s")), "sources\n", "{way}");
        // The root of a tree has no modification time.
        let compare = format!("rsync -rlptcOn --delete -i '{}/' ./", folder.display());
        assert_eq!(shell(&shown, &compare), "", "{way}");
        let copy = cluster.place().join(way);
        shell(&shown, &format!("cp -a . '{}'", copy.display()));
        shell(&copy, &format!("diff -r --no-dereference . '{}'", folder.display()));
        let program = cluster.place().join(format!("{way}.out"));
        let compile = format!("cc -I proto/include -o '{}' ../main.c", program.display());
        let compile =
            compile.replace("../main.c", cluster.place().join("main.c").to_str().unwrap());
        shell(&shown, &compile);
        shell(cluster.place(), program.to_str().unwrap());
    }
}

/// The tree is larger than the task's memory, so the kernel must evict pages and read them again.
/// `REMUDA_PRESSURE_MIB` sets its size.
#[test]
fn a_task_reads_more_than_its_memory() {
    if !is_possible() {
        return;
    }
    let mib: u64 = std::env::var("REMUDA_PRESSURE_MIB").map_or(64, |mib| mib.parse().unwrap());
    let shape = [&SMALL[..6], &["--workers", "1", "--slots", "1", "--inputs", "erofs"]].concat();
    let cluster = Cluster::start(&shape);
    if !cluster.log("worker-1").contains("memory limits of tasks are enforced by cgroups") {
        return cluster_tests::needs::skip("cgroups of memory");
    }
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    let large = fs::File::create(folder.join("large")).unwrap();
    for number in 0..mib / 2 {
        // Half of the data goes into each device of the image.
        let mut piece = vec![0; 1 << 20];
        random.fill(&mut piece);
        large.write_all_at(&piece, number << 20).unwrap();
        fs::write(folder.join(format!("small-{number}")), &piece[1..]).unwrap();
    }
    let digests = "cat large small-* | sha256sum; cat small-* large | sha256sum";
    let wanted = shell(&folder, digests);
    let limit = format!("{}M", mib / 4);
    let script = format!("cd $REMUDA_INPUTS/data; {digests}");
    let job =
        cluster.submit(&["--input", "data=folder", "--mem", &limit, "--", "sh", "-c", &script]);
    cluster.run(&["wait", &job]).ok();
    assert_eq!(cluster.run(&["logs", &job]).ok(), wanted);
}
