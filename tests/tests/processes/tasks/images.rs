//! Tests inputs that are mounted as EROFS.
//!
//! They must look the same as in the plain mount and be fetched on demand. No reader may hang if
//! the serving process is gone.

use std::fs;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use ::mount::{FileOwner, ImageMountError, Images, Mount, MountConfig, ResolvedInput, THREADS};
use client::{Client, Times};
use cluster_tests::wait::until;
use cluster_tests::{Need, has};
use node::clock::Clock;
use proto::ids::{Incarnation, JobId};
use proto::limits::BLOCK_BYTES;
use worker::config::{InputsWay, WorkerConfig};
use worker::inputs::Inputs;

use crate::stored::files::{describe, make_folder};
use crate::stored::mount::is_mounted;
use crate::support::cluster::{Cluster, Frozen, LONG, kill};

const SMALL: &[&str] = &["--masters", "1", "--balancers", "1", "--storage", "2", "--workers", "0"];

/// Returns true if the machine meets the requirements of these tests.
pub(crate) fn is_possible() -> bool {
    has(Need::Fuse) && has(Need::Root) && has(Need::Erofs)
}

#[test]
fn programs_that_walk_folders_pass_through_a_running_cluster() {
    if !is_possible() || !has(Need::Rsync) {
        return;
    }
    for way in ["erofs", "plain"] {
        let cluster = Cluster::start(&[
            "--masters",
            "1",
            "--storage",
            "1",
            "--workers",
            "1",
            "--inputs",
            way,
        ]);
        let script = r#"
            mkdir d; seq 500000 >d/large; echo a >d/small; ln -s small d/link; remuda put d d >&2
            remuda submit --input name:d -- sh -c "touch $PWD/started; sleep 600" >&2
            until [ -e started ]; do sleep 0.1; done
            worker=.remuda/worker-1
            du -s .remuda >&2; ls -lR .remuda >/dev/null; df $worker/*/ >&2
            find .remuda -name small | grep -q .
            # Status 1 only reports that a log has grown meanwhile.
            tar -cf all.tar --xattrs --acls $worker || [ $? = 1 ]
            rsync -aAX $worker/ by-rsync; cp -a $worker by-cp; chmod -R u+w by-*
            for copy in by-*; do find $copy -name large -exec cmp d/large {} \; -print | grep -q .; done
            remuda cancel last >&2"#;
        cluster.prints(script, "");
    }
}

/// A plain mount and EROFS images side by side, as in a worker. Dropping it unmounts both.
pub(crate) struct BothMounts {
    images: Images,
    mount: Mount,
}

impl BothMounts {
    #[track_caller]
    pub(crate) fn start(place: &Path, client: &Arc<Client>) -> BothMounts {
        let (at, cache) = (place.join("mount"), place.join("cache"));
        fs::create_dir_all(&at).expect("make a folder");
        let config = MountConfig { at: &at, cache: &cache, cache_bytes: 1 << 30, threads: THREADS };
        let mount = Mount::start(config, Arc::clone(client)).expect("a mount");
        let images = mount.start_images(&place.join("images"), &place.join("trees"));
        BothMounts { images: images.expect("images"), mount }
    }

    /// Mounts inputs in both ways. Returns the plain path and the image's path.
    #[track_caller]
    pub(crate) fn show(
        &self,
        number: u64,
        inputs: &[(String, ResolvedInput)],
    ) -> (PathBuf, PathBuf) {
        let job = JobId(u128::from(number) << 64);
        self.mount.add_job(job, inputs, FileOwner::of_process()).expect("it can be shown");
        let image =
            self.images.show(number, inputs, FileOwner::of_process()).expect("it can be shown");
        (self.mount.path_of_inputs(job), image)
    }
}

pub(crate) fn client_of(cluster: &Cluster) -> Arc<Client> {
    let masters = cluster.tier("master").into_iter().map(|it| it.address);
    Arc::new(Client::connect(masters.collect()).expect("a client"))
}

#[track_caller]
pub(crate) fn put(client: &Client, folder: &Path) -> ResolvedInput {
    let pointer = client.put_tree(folder, Times::Keep, &mut |_| {}).expect("it is stored").pointer;
    ResolvedInput::Tree { tree: pointer.file, length: pointer.length }
}

/// Returns the attributes of every entry, except those that depend on the file system.
#[track_caller]
fn attributes(folder: &Path) -> Vec<Vec<u8>> {
    let script =
        r"find . -type d -printf '%P %y %m %T@ %U %G\0' -o -printf '%P %y %m %s %T@ %U %G %l\0'";
    let output = Command::new("sh").args(["-c", script]).current_dir(folder).output();
    let output = output.expect("run find");
    assert!(output.status.success(), "{output:?}");
    let mut lines: Vec<_> = output.stdout.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect();
    lines.sort();
    lines
}

#[track_caller]
fn said(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("run it");
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Adds a random tree to a folder.
fn grow(folder: &Path, random: &mut fastrand::Rng, depth: usize) {
    for _ in 0..random.usize(1..12) {
        let name: Vec<u8> = (0..random.usize(1..40))
            .map(|_| random.u8(1..=255))
            .filter(|byte| *byte != b'/')
            .collect();
        let path = folder.join(std::ffi::OsStr::from_bytes(&name));
        if name.is_empty() || matches!(&*name, b"." | b"..") || path.symlink_metadata().is_ok() {
            continue;
        }
        match random.u8(0..4) {
            0 if depth > 0 => {
                fs::create_dir(&path).expect("make a folder");
                grow(&path, random, depth - 1);
            }
            1 => {
                let target: Vec<u8> = (0..random.usize(1..300)).map(|_| random.u8(1..)).collect();
                symlink(std::ffi::OsStr::from_bytes(&target), &path).expect("make a link");
            }
            _ => {
                let longest = [0, 1, 4_095, 4_096, 4_097, 70_000, 2_097_152, 4_500_000];
                let mut content = vec![0; longest[random.usize(..longest.len())]];
                random.fill(&mut content);
                fs::write(&path, &content).expect("make a file");
                let mode = fs::Permissions::from_mode(random.u32(0..0o1000) | 0o400);
                fs::set_permissions(&path, mode).expect("set its mode");
            }
        }
    }
}

#[test]
fn plain_and_erofs_mounts_show_the_same_tree() {
    if !is_possible() {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    make_folder(&folder);
    for seed in 0..cluster_tests::length::short_or_long(1, 4) {
        let random = folder.join(format!("random-{seed}"));
        fs::create_dir(&random).unwrap();
        grow(&random, &mut fastrand::Rng::with_seed(seed), 4);
    }
    let client = client_of(&cluster);
    let tree = put(&client, &folder);
    let file = client.put_bytes(b"#!/bin/sh\necho ran\n".to_vec()).unwrap();
    let tool = ResolvedInput::File { file, length: 19, is_executable: true };
    let inputs = [("data".to_owned(), tree), ("bin/run".to_owned(), tool)];
    let both = BothMounts::start(cluster.place(), &client);
    let (plain, image) = both.show(1, &inputs);
    assert_ne!(plain, image);
    assert_eq!(attributes(&image), attributes(&plain));
    assert_eq!(describe(&image), describe(&plain));
    assert_eq!(describe(&image.join("data")), describe(&folder));
    let kind = said(Command::new("stat").args(["-f", "-c", "%T"]).arg(&image));
    assert_eq!(kind, b"erofs\n");

    // Programs run, mapped pages load on demand, and the bytes after the end are zeros.
    assert_eq!(said(&mut Command::new(image.join("bin/run"))), b"ran\n");
    fs::copy("/bin/true", folder.join("true")).unwrap();
    let (_, second) = both.show(2, &[("more".to_owned(), put(&client, &folder))]);
    said(&mut Command::new(second.join("more/true")));
    let mapped = "import mmap, sys, hashlib
with open(sys.argv[1], 'rb') as file:
    with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as pages:
        print(hashlib.sha256(pages).hexdigest(), len(pages))";
    let digest = |path: PathBuf| said(Command::new("python3").args(["-c", mapped]).arg(path));
    assert_eq!(digest(image.join("data/large")), digest(folder.join("large")));
    let large = fs::read(folder.join("large")).unwrap();
    std::thread::scope(|scope| {
        for reader in 0..8 {
            let (path, large) = (second.join("more/large"), &large);
            scope.spawn(move || {
                let file = fs::File::open(path).unwrap();
                for at in 0..40usize {
                    let offset = (at * 7_919 + reader * 104_729) * 31 % (large.len() - 5_000);
                    let mut buffer = [0; 5_000];
                    file.read_exact_at(&mut buffer, offset as u64).unwrap();
                    assert!(buffer[..] == large[offset..offset + 5_000]);
                }
            });
        }
    });

    // The image is read-only.
    let refused = |result: std::io::Result<()>| result.expect_err("it is read-only").raw_os_error();
    let read_only = Some(rustix::io::Errno::ROFS.raw_os_error());
    assert_eq!(refused(fs::write(image.join("data/new"), "")), read_only);
    assert_eq!(refused(fs::remove_file(image.join("data/program"))), read_only);
    assert_eq!(refused(fs::create_dir(image.join("new"))), read_only);

    // Equal inputs share one mount until the last job releases it. Open files stay readable after
    // that.
    let (_, same) = both.show(3, &inputs);
    assert_eq!((same == image, both.images.tree_count()), (true, 2));
    both.images.hide(1);
    assert_eq!(both.images.tree_count(), 2);
    let mut kept = fs::File::open(image.join("data/program")).unwrap();
    both.images.hide(3);
    assert_eq!(both.images.tree_count(), 1);
    assert!(!image.exists());
    let mut content = String::new();
    kept.read_to_string(&mut content).unwrap();
    assert_eq!(content, "#!/bin/sh\necho hello\n");
    assert_eq!(both.images.failed_reads(2).retryable, 0);
    drop(both);
    assert!(!second.exists());
    said(Command::new("chmod").args(["-R", "u+w"]).arg(&folder));
}

#[test]
fn only_blocks_that_are_read_are_fetched() {
    if !is_possible() {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let gib = 1u64 << 30;
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    let sparse = fs::File::create(folder.join("sparse")).unwrap();
    sparse.set_len(10 * gib).unwrap();
    let written: Vec<u8> = (0..4_096u32).map(|at| (at % 249) as u8).collect();
    sparse.write_all_at(&written, 9 * gib).unwrap();
    let client = client_of(&cluster);
    let tree = put(&client, &folder);
    let both = BothMounts::start(cluster.place(), &client);
    let (_, image) = both.show(1, &[("data".to_owned(), tree)]);
    let path = image.join("data/sparse");
    assert_eq!(fs::metadata(&path).unwrap().len(), 10 * gib);
    let before = both.mount.counters();
    let mut buffer = [0; 4_096];
    fs::File::open(&path).unwrap().read_exact_at(&mut buffer, 9 * gib).unwrap();
    assert!(buffer[..] == written);
    // Expect the block and its manifest, which has 32 bytes per block.
    let after = both.mount.counters();
    let fetched = after.fetched - before.fetched;
    let bytes = after.fetched_bytes - before.fetched_bytes;
    let most = BLOCK_BYTES as u64 + 32 * (10 * gib / BLOCK_BYTES as u64) + 100;
    assert!((1..=2).contains(&fetched) && bytes <= most, "{fetched} blocks, {bytes} bytes");
    assert!(fs::metadata(&path).unwrap().blocks() > 0);
}

/// Returns a folder for mounts and a client without a cluster, which is enough if nothing is read.
fn alone() -> (tempfile::TempDir, PathBuf, Arc<Client>) {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let place = folder.path().canonicalize().expect("it is there");
    let client = Client::connect(vec!["tcp://127.0.0.1:1".to_owned()]).expect("a client");
    (folder, place, Arc::new(client))
}

/// A caller may be about to mount a tree while the connection breaks and is replaced.
#[test]
fn ended_images_leave_their_folder_to_a_new_instance() {
    if !is_possible() {
        return;
    }
    let (_folder, place, client) = alone();
    let BothMounts { images: old, mount } = BothMounts::start(&place, &client);
    let path = old.show(1, &[], FileOwner::of_process()).unwrap();
    old.end();
    assert!(!path.exists() && !old.is_alive());
    assert!(matches!(old.show(2, &[], FileOwner::of_process()), Err(ImageMountError::Ended)));
    let new = mount.start_images(&place.join("images"), &place.join("trees")).unwrap();
    assert_eq!(new.show(1, &[], FileOwner::of_process()).unwrap(), path);
    drop(old);
    assert!(is_mounted(&path) && new.is_alive());
}

#[test]
fn a_shared_mount_is_unmounted_once_it_is_idle() {
    if !is_possible() {
        return;
    }
    let (_folder, place, client) = alone();
    let both = BothMounts::start(&place, &client);
    let (lent, held) = (both.images.mount_shared(&[]).unwrap(), both.show(1, &[]).1);
    assert_eq!(lent, held);
    let look = || both.images.unmount_idle();
    (0..4).for_each(|_| look());
    assert!(is_mounted(&held), "somebody holds it");
    both.images.hide(1);
    assert!(!held.exists());

    both.images.mount_shared(&[]).unwrap();
    for _ in 0..4 {
        look();
        assert_eq!(fs::read_dir(&lent).unwrap().count(), 0, "it is used");
    }
    let inside = fs::File::open(&lent).unwrap();
    (0..4).for_each(|_| look());
    assert!(is_mounted(&lent), "somebody is in it");
    drop(inside);
    (0..2).for_each(|_| look());
    assert!(!lent.exists());
    assert_eq!(both.images.mount_shared(&[]).unwrap(), lent);
}

#[test]
fn a_dead_workers_mounts_are_removed_whichever_input_mode_follows() {
    if !is_possible() {
        return;
    }
    let (_folder, place, client) = alone();
    let both = BothMounts::start(&place, &client);
    let (plain, image) = both.show(1, &[]);
    let inside = [&plain, &image].map(|path| fs::File::open(path).unwrap());
    let left = [place.join("mount"), place.join("images"), image];
    for at in &left[..2] {
        // The kernel then has the attributes of the mount's root in its cache.
        fs::metadata(at).unwrap();
        // The connection ends as if its process had died. The mount stays because it is in use.
        let ended = Command::new("umount").arg("-f").arg(at).output().unwrap();
        assert!(!ended.status.success(), "{ended:?}");
    }
    assert!(left.iter().all(|at| is_mounted(at)));
    let settings = WorkerConfig { inputs: InputsWay::Materialise, ..WorkerConfig::default() };
    let clock = Clock::start();
    let inputs = Inputs::open(&place, Incarnation(1), &settings, clock, client).unwrap();
    assert!(!left.iter().any(|at| is_mounted(at)));
    drop((inputs, inside, both));
}

/// Returns a script that prints a small input once a file exists, and the path of that file.
fn held_reader(cluster: &Cluster) -> (String, PathBuf) {
    let [begun, advance] = ["begun", "go-on"].map(|name| cluster.place().join(name));
    let wait = format!("touch {begun:?}; while ! [ -e {advance:?} ]; do sleep 0.1; done");
    (format!("{wait}; cat $REMUDA_INPUTS/data/small"), advance)
}

/// Waits for the task of a [`held_reader`] to run, and returns the worker's mount of its inputs.
/// Before the task runs, the worker would repair the mount while the test breaks it.
#[track_caller]
fn mounted_tree(cluster: &Cluster) -> PathBuf {
    until("the task's start", LONG, || cluster.place().join("begun").exists().then_some(()));
    let trees = cluster.folder().join("worker-1/trees");
    until("a mounted tree", LONG, || {
        let tree = fs::read_dir(&trees).ok()?.next()?.ok()?.path();
        tree.join("data/small").exists().then_some(tree)
    })
}

/// Returns true if every thread of a process is stopped.
///
/// A thread that is about to read a FUSE request does so before it stops. The requesting process
/// then cannot be killed until it gets a reply.
fn is_stopped(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("it runs");
    let stat = |path: PathBuf| fs::read_to_string(path.join("stat")).unwrap_or_default();
    let mut stats = threads.flatten().map(|thread| stat(thread.path()));
    stats.all(|stat| stat.rsplit(')').next().is_some_and(|rest| rest.starts_with(" T")))
}

/// Reads a page of a file in a separate process, which is killed after a timeout.
fn read_page(path: &Path, page: u64) -> bool {
    let skip = format!("skip={page}");
    let from = format!("if={}", path.display());
    let mut reader = Command::new("timeout");
    reader.args(["-s", "KILL", "5", "dd", &from, "of=/dev/null", "bs=4096", "count=1", &skip]);
    reader.output().expect("run it").status.success()
}

#[test]
fn readers_do_not_hang_if_the_worker_freezes_or_dies() {
    if !is_possible() {
        return;
    }
    let shape = [&SMALL[..6], &["--workers", "1", "--slots", "1", "--inputs", "erofs"]].concat();
    let cluster = Cluster::start(&shape);
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    let large: Vec<u8> = (0..40_000_000u32).map(|at| (at % 251) as u8).collect();
    fs::write(folder.join("large"), &large).unwrap();
    fs::write(folder.join("small"), "small").unwrap();
    let inputs = ["--input", "data=folder"];
    let (script, advance) = held_reader(&cluster);
    let job = cluster.submit(&[&inputs[..], &["--", "sh", "-c", &script]].concat());
    let tree = mounted_tree(&cluster);
    let (path, small) = (tree.join("data/large"), tree.join("data/small"));
    assert_eq!(fs::read_to_string(&small).unwrap(), "small");
    assert!(read_page(&path, 0));

    // With the worker frozen, cached reads succeed, and a blocked reader can be killed.
    cluster.allow_warning("gone and is made again");
    cluster.allow_warning("inputs could not be read while a task ran");
    let worker = cluster.tier("worker")[0].pid.expect("it runs");
    let frozen = Frozen::freeze(worker);
    assert_eq!(fs::read_to_string(&small).unwrap(), "small");
    until("the worker to stop", LONG, || is_stopped(worker).then_some(()));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_page(&path, 9_000));
        // Move the guard here so that a panic resumes the worker and nothing hangs.
        let frozen = frozen;
        until("the reader's end", LONG, || reader.is_finished().then_some(()));
        drop(frozen);
        assert!(!reader.join().unwrap());
    });
    // The worker may have been frozen for so long that its connections were aborted.
    until("the tree again", LONG, || read_page(&path, 9_000).then_some(()));

    // Freeze the worker while it waits for slow storage to serve a request. The reader cannot be
    // killed, but must get an error in time.
    let storage: Vec<u32> = cluster.tier("storage").iter().filter_map(|it| it.pid).collect();
    std::thread::scope(|scope| {
        let storage: Vec<Frozen> = storage.into_iter().map(Frozen::freeze).collect();
        let asked = fs::File::open(&path).unwrap();
        let reader = scope.spawn(move || asked.read_exact_at(&mut [0; 4_096], 30_000_000));
        assert!(read_page(&path, 0));
        let frozen = Frozen::freeze(worker);
        until("an error of a frozen worker", LONG, || reader.is_finished().then_some(()));
        drop((frozen, storage));
        let error = reader.join().unwrap().expect_err("nobody read it");
        // The connection was aborted. The kernel then retries, and reports either that the content
        // is unreadable or that no server is connected to locate it.
        let either = [rustix::io::Errno::IO, rustix::io::Errno::NOTCONN];
        assert!(
            either.map(|it| Some(it.raw_os_error())).contains(&error.raw_os_error()),
            "{error}"
        );
    });
    until("the tree again", LONG, || read_page(&path, 8_000).then_some(()));

    // With the worker killed, reads fail. The restarted worker mounts at the same path while the
    // old mount is still in use.
    let inside = fs::File::open(&path).unwrap();
    let mut page = [0; 4_096];
    kill(worker);
    let error = until("an error", LONG, || inside.read_exact_at(&mut page, 20_000_000).err());
    assert_eq!(error.raw_os_error(), Some(rustix::io::Errno::IO.raw_os_error()));
    fs::write(&advance, "").unwrap();
    cluster.run(&["wait", &job]).ok();
    assert_eq!(cluster.run(&["logs", &job]).ok(), "small");
    assert_eq!(mounted_tree(&cluster), tree, "equal inputs stand at one place");
    assert!(read_page(&path, 4_000), "of the new one");
    assert!(inside.read_exact_at(&mut page, 28_000_000).is_err(), "the old one stays as it was");
}

/// The mount point of a tree is occupied when the tree must be mounted again.
#[test]
fn inputs_that_cannot_be_remounted_are_provided_elsewhere() {
    if !is_possible() {
        return;
    }
    let shape = [&SMALL[..6], &["--workers", "1", "--slots", "1", "--inputs", "erofs"]].concat();
    let cluster = Cluster::start(&shape);
    for words in [
        "gone and is made again",
        "inputs are not shown any more",
        "the folder of a tree stays behind",
        "a job's inputs are not mounted as EROFS",
        "inputs could not be read while a task ran",
    ] {
        cluster.allow_warning(words);
    }
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("small"), "small ").unwrap();
    let (script, advance) = held_reader(&cluster);
    let arguments = ["--input", "data=folder", "--array", "0-2", "--", "sh", "-c", &script];
    let job = cluster.submit(&arguments);
    let tree = mounted_tree(&cluster);
    let images = cluster.folder().join("worker-1/images");
    // Otherwise the worker may begin its repair between these steps, and lose its new mount too.
    let worker = Frozen::freeze(cluster.tier("worker")[0].pid.expect("it runs"));
    let unmount =
        |at: &Path| said(Command::new("umount").args(["-l", "--no-canonicalize"]).arg(at));
    unmount(&tree);
    fs::remove_dir(&tree).unwrap();
    fs::write(&tree, "no folder").unwrap();
    unmount(&images);
    drop(worker);
    fs::write(&advance, "").unwrap();
    cluster.run(&["wait", &job]).ok();
    assert_eq!(cluster.run(&["logs", &job]).ok(), "small small small ");
}

#[test]
fn writes_to_inputs_are_private_to_each_task() {
    if !is_possible() {
        return;
    }
    // Tasks run as root here, so both modes use an overlay.
    for way in ["erofs", "materialise"] {
        let shape = [&SMALL[..6], &["--workers", "1", "--slots", "2", "--inputs", way]].concat();
        let cluster = Cluster::start(&shape);
        let folder = cluster.place().join("folder");
        fs::create_dir_all(folder.join("inner")).unwrap();
        fs::write(folder.join("file"), "stored").unwrap();
        fs::write(folder.join("inner/gone"), "gone").unwrap();
        fs::set_permissions(folder.join("inner"), fs::Permissions::from_mode(0o755)).unwrap();
        let change = "set -e; cd $REMUDA_INPUTS; echo ' and changed' >> data/file; rm data/inner/gone; \
                      echo new > data/inner/new; echo beside > beside; cat data/file; ls data/inner .";
        let input = ["--input", "data=folder"];
        let change = ["--array", "0-3", "--writable-inputs", "--", "sh", "-c", change];
        let job = cluster.submit(&[&input[..], &change].concat());
        cluster.run(&["wait", &job]).ok();
        let said = "stored and changed\n.:\nbeside\ndata\n\ndata/inner:\nnew\n".repeat(4);
        assert_eq!(cluster.run(&["logs", &job]).ok(), said, "{way}");
        let read = "cd $REMUDA_INPUTS; cat data/file; ls data/inner";
        let job = cluster.submit(&[&input[..], &["--", "sh", "-c", read]].concat());
        cluster.run(&["wait", &job]).ok();
        assert_eq!(cluster.run(&["logs", &job]).ok(), "storedgone\n", "{way}");
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let tasks = cluster.folder().join("worker-1/tasks");
        assert!(!mounts.contains(tasks.to_str().unwrap()), "{mounts}");
    }
}
