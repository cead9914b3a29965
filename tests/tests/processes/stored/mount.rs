//! Tests `remuda mount` on a real cluster: stored data appears as ordinary folders and is fetched
//! on demand.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use ::mount::{FileOwner, Mount, MountConfig, ResolvedInput, THREADS};
use client::Client;
use cluster_tests::wait::until;
use cluster_tests::{Need, has};
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::limits::BLOCK_BYTES;
use proto::status::BlockKind;
use proto::time::Duration;

use crate::stored::files::{describe, make_folder};
use crate::support::cluster::{Cluster, LONG, kill, program};
use crate::support::counters::storage_counters;
use crate::tasks::images::is_possible;

const SMALL: &[&str] = &["--masters", "1", "--balancers", "1", "--storage", "2", "--workers", "0"];

/// Longer than the client library's timeout for fetching a block.
const GIVES_UP: Duration = Duration::from_secs(120);

/// A running `remuda mount`. Dropping it always unmounts.
struct Mounted {
    at: PathBuf,
    daemon: Child,
    said: Arc<Mutex<String>>,
}

impl Mounted {
    /// Mounts in the cluster's test folder, with a cache next to the mount point, and waits until
    /// the mount is ready.
    #[track_caller]
    fn start(cluster: &Cluster, name: &str) -> Mounted {
        let at = cluster.place().join(name);
        fs::create_dir_all(&at).expect("make a folder");
        Mounted::at(cluster, &at)
    }

    #[track_caller]
    fn at(cluster: &Cluster, at: &Path) -> Mounted {
        Mounted::by(cluster, at, "auto")
    }

    #[track_caller]
    fn by(cluster: &Cluster, at: &Path, way: &str) -> Mounted {
        let path = at.to_str().expect("UTF-8");
        let cache = format!("{path}.cache");
        let arguments = ["mount", path, "--cache", &cache, "--cache-size", "256M", "--way", way];
        let mut command = cluster.command(&arguments);
        let mut daemon =
            command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("run the program");
        let stderr = daemon.stderr.take().expect("a pipe");
        let said = Arc::new(Mutex::new(String::new()));
        let heard = Arc::clone(&said);
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                let mut heard = heard.lock().expect("nobody panics with it");
                heard.push_str(&line);
                heard.push('\n');
            }
        });
        let mut mounted = Mounted { at: at.to_owned(), daemon, said };
        until("the mount", LONG, || {
            let ended = mounted.daemon.try_wait().expect("ask for it");
            assert!(ended.is_none(), "it ended: {}", mounted.said());
            mounted.said().contains("mounted at").then_some(())
        });
        mounted
    }

    fn said(&self) -> String {
        self.said.lock().expect("nobody panics with it").clone()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.at.join(path)
    }

    fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.daemon);
        rustix::process::kill_process(pid, signal).expect("it runs");
    }

    /// Stops the daemon, waits for it to exit, and returns its standard error.
    #[track_caller]
    fn stop(mut self) -> String {
        self.signal(rustix::process::Signal::TERM);
        let status =
            until("the end of the mount", LONG, || self.daemon.try_wait().expect("ask for it"));
        assert!(status.success(), "{status}: {}", self.said());
        assert!(!is_mounted(&self.at), "{}", self.said());
        self.said()
    }

    /// Kills the daemon, which leaves a stale mount.
    #[track_caller]
    fn kill(mut self) {
        kill(self.daemon.id());
        self.daemon.wait().expect("it ended");
        assert!(is_mounted(&self.at), "nobody unmounts what is dead");
        let error = fs::metadata(&self.at).expect_err("it is dead");
        assert_eq!(error.raw_os_error(), Some(rustix::io::Errno::NOTCONN.raw_os_error()));
        // Leave the stale mount for the next daemon.
        self.at = PathBuf::new();
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // SIGKILL ends the daemon even if it is frozen or busy.
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
        if !self.at.as_os_str().is_empty() {
            // A killed daemon also leaves the mounts in its cache.
            let cache = self.at.with_added_extension("cache");
            let is_own = |point: &PathBuf| *point == self.at || point.starts_with(&cache);
            for point in mount_points().into_iter().rev().filter(is_own) {
                let _ = Command::new("umount").arg("-l").arg(point).status();
            }
        }
        if std::thread::panicking() {
            eprintln!("the mount said:\n{}", self.said());
        }
    }
}

fn mount_points() -> Vec<PathBuf> {
    let list = fs::read_to_string("/proc/self/mountinfo").expect("the kernel's list");
    list.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from).collect()
}

pub(crate) fn is_mounted(at: &Path) -> bool {
    mount_points().iter().any(|point| point == at)
}

/// Runs a shell script in `folder`, asserts that it succeeds, and returns its standard output.
#[track_caller]
fn shell(folder: &Path, script: &str) -> Vec<u8> {
    let output = Command::new("bash")
        .args(["-e", "-o", "pipefail", "-c", script])
        .current_dir(folder)
        .output()
        .expect("run a shell");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{script}: {complaint}");
    assert!(complaint.is_empty(), "{script}: {complaint}");
    output.stdout
}

#[track_caller]
fn errno<T: std::fmt::Debug>(result: std::io::Result<T>) -> rustix::io::Errno {
    let error = result.expect_err("it is refused");
    rustix::io::Errno::from_raw_os_error(error.raw_os_error().unwrap_or_default())
}

#[test]
fn a_mounted_folder_equals_the_stored_one() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir(&folder).unwrap();
    make_folder(&folder);
    fs::copy(program(), folder.join("remuda")).unwrap();
    let wanted = describe(&folder);
    let source = cluster.run(&["put", "--times", "folder", "data"]).ok();
    let uuid = source.trim().strip_prefix("file:").unwrap().to_owned();
    let mounted = Mounted::start(&cluster, "mnt");
    let data = mounted.path("names/data");

    // Compare with `find`, `sha256sum` and `tar` twice, first fetched and then cached, and then
    // with `cp`. Skip the root, which has no timestamp.
    let archive = "find . -mindepth 1 -print0 | LC_ALL=C sort -z | tar --no-recursion --null \
                   -T - --owner=0 --group=0 --numeric-owner -cf - | sha256sum";
    for _ in 0..2 {
        assert_eq!(describe(&data), wanted);
        assert_eq!(shell(&data, archive), shell(&folder, archive));
    }
    shell(cluster.place(), "cp -a mnt/names/data copy");
    assert_eq!(describe(&cluster.place().join("copy")), wanted);
    let times = r"find . -mindepth 1 -printf '%T@ %P\0' | LC_ALL=C sort -z";
    assert_eq!(shell(&cluster.place().join("copy"), times), shell(&folder, times));
    // The same tree, and one of its files, can be opened by UUID.
    assert_eq!(describe(&mounted.path(&format!("files/{uuid}"))), wanted);
    let file = cluster.run(&["put", "folder/large"]).ok();
    let file = file.trim().strip_prefix("file:").unwrap();
    let large = fs::read(folder.join("large")).unwrap();
    assert!(fs::read(mounted.path(&format!("files/{file}"))).unwrap() == large);

    // Programs run from the mount: a script, and a binary that is paged in on demand.
    assert_eq!(shell(&data, "./program"), b"hello\n");
    assert_eq!(shell(&data, "./link"), b"hello\n");
    assert_eq!(shell(&data, "./remuda --version"), shell(&folder, "./remuda --version"));
    let mapped = "import mmap, sys, hashlib
with open(sys.argv[1], 'rb') as file:
    with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as pages:
        print(hashlib.sha256(pages).hexdigest(), len(pages))";
    let digest = |path: PathBuf| {
        let output = Command::new("python3").args(["-c", mapped]).arg(path).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    assert_eq!(digest(data.join("large")), digest(folder.join("large")));
    let copied = "import shutil, sys; shutil.copy2(sys.argv[1], sys.argv[2])";
    let to = cluster.place().join("copied");
    let mut python = Command::new("python3");
    python.args(["-c", copied]).arg(data.join("program")).arg(&to);
    assert!(python.status().unwrap().success());
    assert_eq!(fs::read(&to).unwrap(), b"#!/bin/sh\necho hello\n");

    // Concurrent reads at many offsets return the right bytes.
    std::thread::scope(|scope| {
        for reader in 0..8 {
            let (path, large) = (data.join("large"), &large);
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
    let said = mounted.stop();
    assert!(!said.contains("WARN") && !said.contains("ERROR"), "{said}");
    // Only root could remove the read-only folders otherwise.
    shell(cluster.place(), "chmod -R u+w folder copy");
}

#[test]
fn no_other_account_reads_a_mount_of_root() {
    if !has(Need::Fuse) || !has(Need::Root) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    cluster.shell("mkdir data; echo text >data/a; remuda put data data; chmod 755 .").ok();
    let _mounted = Mounted::start(&cluster, "mnt");
    cluster.prints(
        "cat mnt/names/data/a; other() { setpriv --reuid 54321 --regid 54321 --clear-groups \"$@\"; }
         other cat data/a; other cat mnt/names/data/a || other grep -rl text mnt.cache || echo closed",
        "text\ntext\nclosed\n",
    );
}

#[test]
fn writes_and_missing_paths_fail_with_the_right_errors() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir_all(folder.join("inner")).unwrap();
    fs::write(folder.join("file"), "content").unwrap();
    symlink("file", folder.join("link")).unwrap();
    cluster.run(&["put", "folder", "data"]).ok();
    cluster.run(&["put", "folder/file", "one"]).ok();
    let mounted = Mounted::start(&cluster, "mnt");
    let data = mounted.path("names/data");
    let (file, inner) = (data.join("file"), data.join("inner"));

    use rustix::io::Errno;
    let changed = fs::File::options().write(true).open(&file);
    assert_eq!(errno(changed), Errno::ROFS);
    for path in [&data, &mounted.at, &mounted.path("files"), &mounted.path("names")] {
        assert_eq!(errno(fs::write(path.join("new"), "content")), Errno::ROFS);
        assert_eq!(errno(fs::create_dir(path.join("new"))), Errno::ROFS);
        assert_eq!(errno(symlink("target", path.join("new"))), Errno::ROFS);
    }
    assert_eq!(errno(fs::remove_file(&file)), Errno::ROFS);
    assert_eq!(errno(fs::remove_dir(&inner)), Errno::ROFS);
    assert_eq!(errno(fs::rename(&file, data.join("other"))), Errno::ROFS);
    assert_eq!(errno(fs::hard_link(&file, data.join("other"))), Errno::ROFS);
    let mode = fs::Permissions::from_mode(0o777);
    assert_eq!(errno(fs::set_permissions(&file, mode)), Errno::ROFS);
    let truncated = fs::File::options().write(true).truncate(true).open(&file);
    assert_eq!(errno(truncated), Errno::ROFS);
    let opened = fs::File::open(&file).unwrap();
    let now = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1);
    assert_eq!(errno(opened.set_modified(now)), Errno::ROFS);
    use rustix::fs::{Access, access};
    assert_eq!(access(&file, Access::WRITE_OK), Err(Errno::ROFS));
    assert_eq!(access(&file, Access::EXEC_OK), Err(Errno::ACCESS));
    assert_eq!(access(&file, Access::READ_OK), Ok(()));
    assert_eq!(access(&inner, Access::READ_OK | Access::EXEC_OK), Ok(()));

    // The UUID and digest are extended attributes. They are not listed, so copies omit them.
    let label = |path: &Path, name: &str| {
        let mut value = [0; 100];
        let length = rustix::fs::getxattr(path, name, &mut value[..])?;
        Ok::<_, Errno>(String::from_utf8(value[..length].to_vec()).unwrap())
    };
    let source = cluster.run(&["put", "folder"]).ok();
    assert_eq!(label(&data, "user.remuda.uuid").unwrap(), source.trim()["file:".len()..]);
    let digest = Digest::of(BlockKind::Content, b"content");
    assert_eq!(label(&file, "user.remuda.digest"), Ok(digest.to_string()));
    assert_eq!(label(&file, "user.remuda.uuid"), Ok(digest.file_id().to_string()));
    assert_eq!(label(&inner, "user.remuda.uuid"), Err(Errno::NODATA), "it stands in its tree");
    assert_eq!(label(&file, "user.other"), Err(Errno::NODATA));
    assert_eq!(label(&file, "security.other"), Err(Errno::OPNOTSUPP));
    assert_eq!(rustix::fs::getxattr(&file, "user.remuda.uuid", &mut [0; 3][..]), Err(Errno::RANGE));
    assert_eq!(rustix::fs::listxattr(&file, &mut [0; 100][..]), Ok(0));
    let set = rustix::fs::setxattr(&file, "user.new", b"", rustix::fs::XattrFlags::empty());
    assert_eq!(set, Err(Errno::ROFS));

    let absent = "6ba7b810-9dad-81d1-80b4-00c04fd430c8";
    for path in [
        "absent".to_owned(),
        "names/absent".to_owned(),
        "names/data/absent".to_owned(),
        "files/absent".to_owned(),
        format!("files/{absent}"),
        format!("files/{}", absent.to_uppercase()),
        format!("jobs/{absent}"),
    ] {
        assert_eq!(errno(fs::metadata(mounted.path(&path))), Errno::NOENT, "{path}");
    }
    assert_eq!(errno(fs::metadata(file.join("inside"))), Errno::NOTDIR);
    assert_eq!(errno(fs::read_dir(&file)), Errno::NOTDIR);
    assert_eq!(errno(fs::read(&inner)), Errno::ISDIR);
    assert_eq!(errno(fs::read_link(&file)), Errno::INVAL);
    let long = "n".repeat(256);
    for folder in [&data, &mounted.at, &mounted.path("names"), &mounted.path("files")] {
        assert_eq!(errno(fs::metadata(folder.join(&long))), Errno::NAMETOOLONG);
    }
    assert_eq!(shell(&data, "stat -f -c %l .; cat link"), b"255\ncontent");

    // Names are added, changed and removed. An open file keeps its old content.
    let names = || {
        let list = fs::read_dir(mounted.path("names")).unwrap();
        let mut names: Vec<_> = list.map(|it| it.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(), ["data", "one"]);
    assert_eq!(fs::read_to_string(mounted.path("names/one")).unwrap(), "content");
    let before = fs::metadata(mounted.path("names/one")).unwrap().ino();
    let mut kept = fs::File::open(mounted.path("names/one")).unwrap();
    fs::write(folder.join("file"), "newer content").unwrap();
    cluster.run(&["put", "folder/file", "one"]).ok();
    cluster.run(&["put", "folder", "two"]).ok();
    until("the newer version", LONG, || {
        let content = fs::read_to_string(mounted.path("names/one")).unwrap();
        (content == "newer content").then_some(())
    });
    assert_ne!(fs::metadata(mounted.path("names/one")).unwrap().ino(), before);
    let mut content = String::new();
    kept.read_to_string(&mut content).unwrap();
    assert_eq!(content, "content");
    until("the newer list", LONG, || (names() == ["data", "one", "two"]).then_some(()));
    cluster.run(&["rm", "one"]).ok();
    until("the name to go", LONG, || fs::metadata(mounted.path("names/one")).err());
    until("it to go from the list", LONG, || (names() == ["data", "two"]).then_some(()));

    // An invalid mount point is reported with a reason. A busy mount is still unmounted.
    fs::create_dir(cluster.place().join("full")).unwrap();
    fs::write(cluster.place().join("full/file"), "").unwrap();
    fs::create_dir(cluster.place().join("inside")).unwrap();
    for (dir, more, said) in [
        ("absent", &[][..], "absent"),
        ("full", &[], "is not empty"),
        ("full/file", &[], "is not a folder"),
        ("mnt", &[], "is a mount already"),
        ("inside", &["--cache", "inside/cache"], "lies inside the mount"),
        ("inside", &["--cache", "mnt.cache"], "is used by another process"),
    ] {
        let found = cluster.run(&[&["mount", dir], more].concat());
        assert_eq!(found.exit, 2, "{found:?}");
        assert!(found.stderr.starts_with("error: ") && found.stderr.contains(said), "{found:?}");
    }
    let busy = fs::File::open(data.join("inner")).unwrap();
    mounted.stop();
    drop((busy, kept));
}

#[test]
fn scattered_reads_fetch_ranges_and_a_sequential_reader_fetches_each_block_once() {
    if has(Need::Fuse) {
        read_scattered_and_whole("plain");
    }
    if is_possible() {
        read_scattered_and_whole("erofs");
    }
}

fn read_scattered_and_whole(way: &str) {
    let cluster = Cluster::start(&[SMALL, &["--machines", "apart"]].concat());
    let mut random = fastrand::Rng::with_seed(1);
    let mut content = vec![0; 8 * BLOCK_BYTES + 100_001];
    random.fill(&mut content);
    let [folder, at] = ["data", "mnt"].map(|name| cluster.place().join(name));
    [&folder, &at].into_iter().try_for_each(fs::create_dir).expect("make folders");
    fs::write(folder.join("large"), &content).expect("write a file");
    cluster.run(&["put", "data", "data"]).ok();
    let mounted = Mounted::by(&cluster, &at, way);
    let path = mounted.path("trees/names/data/large");
    let file = fs::File::open(&path).expect("open the stored file");
    let sent = || storage_counters(&cluster).get_bytes as usize;

    let before = sent();
    let starts = (0..=8).map(|block| block * BLOCK_BYTES);
    let borders = [3 * BLOCK_BYTES - 9, BLOCK_BYTES + 65_535, content.len() - 4_096];
    let anywhere = std::iter::repeat_with(|| random.usize(..content.len() - 4_096)).take(40);
    let offsets = Vec::from_iter(starts.chain(borders).chain(anywhere));
    for &offset in &offsets {
        let mut buffer = [0; 4_096];
        file.read_exact_at(&mut buffer, offset as u64).expect("read a page");
        assert!(buffer == content[offset..offset + 4_096], "at {offset}");
    }
    let each = (sent() - before) / offsets.len();
    assert!((4_096..=128 << 10).contains(&each), "{way}: {each} bytes for each read");

    let before = sent();
    assert!(fs::read(&path).expect("read the file") == content);
    let whole = sent() - before;
    assert!(whole < content.len() + (1 << 20), "{way}: {whole} bytes");
}

#[test]
fn blocks_are_fetched_on_demand_and_cached_across_restarts() {
    if !has(Need::Fuse) {
        return;
    }
    // Blocks of a storage node on the same machine are not cached at once.
    let cluster = Cluster::start(&[SMALL, &["--machines", "apart"]].concat());
    let (gib, block) = (1u64 << 30, BLOCK_BYTES as u64);
    let sparse = fs::File::create(cluster.place().join("sparse")).unwrap();
    sparse.set_len(10 * gib).unwrap();
    let written: Vec<u8> = (0..4_096u32).map(|at| (at % 249) as u8).collect();
    sparse.write_all_at(&written, 9 * gib).unwrap();
    cluster.run(&["put", "sparse", "sparse"]).ok();
    let mounted = Mounted::start(&cluster, "mnt");

    let before = storage_counters(&cluster);
    let path = mounted.path("names/sparse");
    assert_eq!(fs::metadata(&path).unwrap().len(), 10 * gib);
    let read = |offset: u64| {
        // A shorter request would fetch only a range. The page cache would cut this one into those of its
        // read-ahead, which stays at 128 KiB if `/sys` is read-only.
        let mut buffer = vec![1; 512 << 10];
        let direct = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let file = fs::File::options().read(true).custom_flags(direct).open(&path).unwrap();
        file.read_exact_at(&mut buffer, offset).unwrap();
        buffer[..4_096].to_vec()
    };
    assert!(read(9 * gib) == written);
    let after = storage_counters(&cluster);
    let (blocks, bytes) = (after.get_count - before.get_count, after.get_bytes - before.get_bytes);
    assert!(blocks <= 2 && bytes <= 2 * block, "{blocks} blocks, {bytes} bytes");
    assert!(blocks > 0, "the counters count");
    assert!(read(3 * gib + 5) == [0; 4_096]);
    let fetched = storage_counters(&cluster).get_count;
    // The daemon answers a reader before it writes the block. A complete file ends with a mark.
    let list_complete =
        "for it in blocks-*/*; do tail -c 64 $it | grep -qa rmbk && echo; done; true";
    until("the blocks in the cache", LONG, || {
        let cached = shell(&cluster.place().join("mnt.cache"), list_complete);
        (cached.lines().count() as u64 >= fetched - before.get_count).then_some(())
    });

    // A killed daemon leaves a stale mount, which the next daemon removes. The cache survives, but
    // is verified before use.
    let at = mounted.at.clone();
    mounted.kill();
    let mounted = Mounted::at(&cluster, &at);
    assert!(read(9 * gib) == written);
    assert!(read(3 * gib + 5) == [0; 4_096]);
    assert_eq!({ storage_counters(&cluster).get_count }, fetched, "all of it was cached");
    let said = mounted.stop();
    assert!(!said.contains("WARN"), "{said}");
    let damaged = shell(
        &cluster.place().join("mnt.cache"),
        "for file in $(find . -path './blocks-*' -type f); do \
         printf x | dd of=$file bs=1 seek=9 conv=notrunc status=none; echo $file; done",
    );
    assert!(!damaged.is_empty());
    let mounted = Mounted::at(&cluster, &at);
    assert!(read(9 * gib) == written);
    assert!(storage_counters(&cluster).get_count > fetched, "it was fetched again");
    let said = mounted.stop();
    assert!(said.contains("a cached block is damaged"), "{said}");
}

#[test]
fn a_read_fails_after_a_timeout_while_storage_is_down() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir_all(folder.join("inner")).unwrap();
    fs::write(folder.join("cached"), "cached").unwrap();
    fs::write(folder.join("inner/absent"), vec![7; 100_000]).unwrap();
    cluster.run(&["put", "folder", "data"]).ok();
    let mounted = Mounted::start(&cluster, "mnt");
    // A name is resolved every second, but an open file no longer needs the masters.
    let inside = fs::File::open(mounted.path("names/data/inner/absent")).unwrap();
    let cached = fs::File::open(mounted.path("names/data/cached")).unwrap();
    let mut content = [0; 6];
    cached.read_exact_at(&mut content, 0).unwrap();

    cluster.stop();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| inside.read_at(&mut [0; 10], 0));
        // Cached data does not wait for the blocked read.
        cached.read_exact_at(&mut content, 0).unwrap();
        assert_eq!(content, *b"cached");
        assert_eq!(inside.metadata().unwrap().len(), 100_000);
        until("an error", GIVES_UP, || waiting.is_finished().then_some(()));
        assert_eq!(errno(waiting.join().unwrap()), rustix::io::Errno::IO);
    });
    assert!(mounted.said().contains("a block cannot be read"), "{}", mounted.said());
    // The error is not permanent.
    cluster.dev(SMALL).ok();
    let mut bytes = [0; 10];
    until("the block", GIVES_UP, || inside.read_exact_at(&mut bytes, 99_990).ok());
    assert_eq!(bytes, [7; 10]);
    drop((inside, cached));
    mounted.stop();
}

#[test]
fn the_inputs_of_a_job_are_a_folder() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir_all(folder.join("inner")).unwrap();
    fs::write(folder.join("inner/file"), "inner").unwrap();
    fs::write(cluster.place().join("tool"), "#!/bin/sh\necho ran\n").unwrap();
    let mode = fs::Permissions::from_mode(0o755);
    fs::set_permissions(cluster.place().join("tool"), mode).unwrap();
    let inputs = ["--input", "data=folder", "--input", "bin/run=tool"];
    let job = cluster.submit(&[&inputs[..], &["--", "true"]].concat());
    let mounted = Mounted::start(&cluster, "mnt");
    let shown = mounted.path(&format!("jobs/{job}/inputs"));
    assert_eq!(describe(&shown.join("data")), describe(&folder));
    assert_eq!(
        shell(&shown, "find . -type f | LC_ALL=C sort; bin/run"),
        b"./bin/run\n./data/inner/file\nran\n"
    );
    mounted.stop();
}

#[test]
fn trees_are_mounted_as_erofs_images_if_possible() {
    if !is_possible() {
        return;
    }
    let cluster = Cluster::start(SMALL);
    let folder = cluster.place().join("folder");
    fs::create_dir_all(folder.join("inner")).unwrap();
    fs::write(folder.join("inner/file"), "inner").unwrap();
    let source = cluster.run(&["put", "folder", "data"]).ok();
    let uuid = source.trim().strip_prefix("file:").unwrap();
    cluster.run(&["put", "folder/inner/file", "one"]).ok();
    let job = cluster.submit(&["--input", "data=folder", "--", "true"]);
    let at = cluster.place().join("mnt");
    fs::create_dir(&at).unwrap();
    let mounted = Mounted::by(&cluster, &at, "erofs");
    let files = format!("files/{uuid}");
    let places = [
        ("names/data".to_owned(), "names/data".to_owned()),
        (files.clone(), files.clone()),
        (format!("jobs/{job}"), format!("jobs/{job}/inputs")),
    ];
    for (tree, plain) in &places {
        let tree = at.join("trees").join(tree);
        assert_eq!(describe(&tree), describe(&at.join(plain)), "{plain}");
        assert_eq!(shell(&tree, "stat -f -c %T ."), b"erofs\n", "{plain}");
    }
    let target = |path: &str| fs::read_link(at.join("trees").join(path));
    let first = target("names/data").unwrap();
    assert_eq!(target(&files).unwrap(), first, "one tree is mounted once");
    for absent in ["names/absent", "names/one", "files/absent", "jobs/absent", "absent"] {
        assert_eq!(errno(target(absent)), rustix::io::Errno::NOENT, "{absent}");
    }
    assert_eq!(shell(&at, "ls trees trees/names"), b"trees:\nfiles\njobs\nnames\n\ntrees/names:\n");
    // A name leads to its current tree, and the older tree stays accessible.
    let kept = fs::File::open(at.join("trees/names/data/inner")).unwrap();
    fs::write(folder.join("inner/file"), "newer").unwrap();
    cluster.run(&["put", "folder", "data"]).ok();
    until("the newer tree", LONG, || (target("names/data").unwrap() != first).then_some(()));
    assert_eq!(fs::read(at.join("trees/names/data/inner/file")).unwrap(), b"newer");
    assert_eq!(fs::read(first.join("inner/file")).unwrap(), b"inner");
    mounted.stop();
    assert!(!is_mounted(&first) && !first.exists());
    drop(kept);

    // The next daemon unmounts a killed daemon's images, even if it uses none itself. Also look up
    // many trees concurrently.
    let mounted = Mounted::by(&cluster, &at, "erofs");
    for number in 0..12 {
        fs::write(folder.join("inner/file"), format!("{number}")).unwrap();
        cluster.run(&["put", "folder", &format!("many-{number}")]).ok();
    }
    let read = "seq 0 11 | xargs -P 12 -I{} cat trees/names/many-{}/inner/file | wc -c";
    assert_eq!(shell(&at, read), b"14\n");
    let left = target("names/many-3").unwrap();
    mounted.kill();
    assert!(is_mounted(&left));
    let mounted = Mounted::by(&cluster, &at, "plain");
    assert!(!is_mounted(&left));
    for (tree, plain) in &places {
        let target = fs::read_link(at.join("trees").join(tree)).unwrap();
        assert_eq!(target, Path::new("../..").join(plain));
        assert_eq!(describe(&at.join("trees").join(tree)), describe(&at.join(plain)));
    }
    mounted.stop();
}

/// Uses the mount as a worker does: in process, with jobs being added and removed, and unmounted
/// from outside. The test reads no file content, so it needs no cluster.
#[test]
fn an_in_process_mount_can_be_unmounted_and_started_again() {
    if !has(Need::Fuse) {
        return;
    }
    let place = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let place = place.path().canonicalize().unwrap();
    let (at, cache) = (place.join("mnt"), place.join("cache"));
    fs::create_dir(&at).unwrap();
    let client = Client::connect(vec!["tcp://127.0.0.1:1".to_owned()]).unwrap();
    let client = Arc::new(client);
    let start = || {
        let config = MountConfig { at: &at, cache: &cache, cache_bytes: 1 << 20, threads: THREADS };
        Mount::start(config, Arc::clone(&client)).unwrap()
    };
    let mount = start();
    let (one, two) = (JobId(7 << 64), JobId(8 << 64));
    let file = |length| ResolvedInput::File { file: FileId(5), length, is_executable: true };
    let inputs = |length| [("bin/tool".to_owned(), file(length))];
    mount.add_job(one, &inputs(10), FileOwner::of_process()).unwrap();
    mount.add_job(two, &[], FileOwner::of_process()).unwrap();
    mount.add_job(one, &inputs(10), FileOwner::of_process()).unwrap();
    let tool = mount.path_of_inputs(one).join("bin/tool");
    let metadata = fs::metadata(&tool).unwrap();
    assert_eq!((metadata.len(), metadata.mode() & 0o777), (10, 0o755));
    let jobs = || {
        let list = fs::read_dir(at.join("jobs")).unwrap();
        let mut jobs: Vec<_> = list.map(|it| it.unwrap().file_name()).collect();
        jobs.sort();
        jobs
    };
    assert_eq!(jobs(), [one.to_string().as_str(), two.to_string().as_str()]);
    assert_eq!(fs::read_dir(mount.path_of_inputs(two)).unwrap().count(), 0);
    // New inputs of the same job appear at once. An open file keeps the old ones.
    let kept = fs::File::open(&tool).unwrap();
    mount.add_job(one, &inputs(20), FileOwner::of_process()).unwrap();
    assert_eq!(fs::metadata(&tool).unwrap().len(), 20);
    assert_eq!(kept.metadata().unwrap().len(), 10);
    assert!(
        mount.add_job(two, &[("../climb".to_owned(), file(1))], FileOwner::of_process()).is_err()
    );
    mount.remove_job(two);
    until("the job to go", LONG, || (jobs() == [one.to_string().as_str()]).then_some(()));

    // Unmount while a file is open, and mount again with the same cache.
    assert!(mount.is_alive());
    shell(&place, "umount -l mnt");
    assert!(!mount.is_alive());
    drop(mount);
    let again = start();
    again.add_job(one, &inputs(30), FileOwner::of_process()).unwrap();
    assert_eq!(fs::metadata(&tool).unwrap().len(), 30);
    assert_eq!(kept.metadata().unwrap().len(), 10);
    let (ended, has_ended) = std::sync::mpsc::channel();
    again.on_end(move || ended.send(()).unwrap());
    drop(again);
    assert!(!is_mounted(&at));
    has_ended.recv_timeout(LONG.to_std()).unwrap();
    drop(kept);
}

/// The kernel forgets a job's folder only when no lookup in `jobs` is pending.
#[test]
fn removing_jobs_does_not_deadlock_lookups_while_masters_are_down() {
    if !has(Need::Fuse) {
        return;
    }
    let place = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (at, cache) = (place.path().join("mnt"), place.path().join("cache"));
    fs::create_dir(&at).unwrap();
    let mut client = Client::connect(vec!["tcp://127.0.0.1:1".to_owned()]).unwrap();
    client.set_timeout(proto::time::Duration::from_secs(1));
    let config = MountConfig { at: &at, cache: &cache, cache_bytes: 1 << 20, threads: THREADS };
    let mount = Mount::start(config, Arc::new(client)).unwrap();
    let (sender, ended) = std::sync::mpsc::channel();
    let look_up = |path: String| {
        let (path, sender) = (at.join(path), sender.clone());
        std::thread::spawn(move || sender.send(fs::metadata(path).is_err()));
    };
    let wait = |count| (0..count).all(|_| ended.recv_timeout(LONG.to_std()) == Ok(true));
    fs::metadata(at.join("jobs")).unwrap();
    // After the first lookup fails, the others keep all threads busy for another second.
    (0..16).for_each(|number| look_up(format!("names/{number}")));
    assert!(wait(1));
    for job in (1..20).map(JobId) {
        mount.add_job(job, &[], FileOwner::of_process()).unwrap();
        mount.remove_job(job);
    }
    look_up(format!("jobs/{}", JobId(77)));
    if !wait(16) {
        // Only a forced unmount releases threads that are blocked in the kernel.
        std::process::Command::new("umount").arg("-f").arg(&at).status().unwrap();
        panic!("the mount locked itself up");
    }
}
