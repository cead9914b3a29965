//! Measures backups with files, compared with `remuda get`, and `remuda check` of many small files.

use proto::name::Pointer;
use proto::tree::{Entry, Folder, Node};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::BenchCluster;
use super::outside::Outside;
use super::report::{Line, Printer, mib};

/// The backup has 100 files of this size, which is 2 GiB.
const FILE_BYTES: u64 = (2 << 30) / 100;

/// The best of so many runs counts, on each side.
const RUNS: usize = 3;

const SMALL_FILES: u64 = 1_000_000;

const BACKUP: &str = r#""$REMUDA" cluster backup --files saved"#;

pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    let shell = Outside::without_server(cluster);
    let total = 100 * FILE_BYTES;
    shell.run(&format!(r#"mkdir made; head -c {total} /dev/urandom | split -b {FILE_BYTES} - made/; "$REMUDA" put made data"#))?;
    let mut get_s = f64::MAX;
    let mut backup_s = f64::MAX;
    for _ in 0..RUNS {
        shell.run("rm -rf saved")?;
        get_s = get_s.min(shell.run(r#""$REMUDA" get name:data copy; sync"#)?.1);
        shell.run("rm -r copy")?;
        backup_s = backup_s.min(shell.run(&format!("{BACKUP}; sync"))?.1);
    }
    let line = Line::new("backup", "first_mib_per_s", mib(total) / backup_s, "MiB/s");
    printer.line(&line.beside(mib(total) / get_s, "remuda get, and sync"))?;
    let (sizes, _) = shell.run(&format!(
        r#"head -c {FILE_BYTES} /dev/urandom >made/aa; "$REMUDA" put made data >/dev/null
           {BACKUP} >/dev/null; find saved -type f -newer made/aa -printf '%s\n'
           rm -r made saved; "$REMUDA" rm data"#
    ))?;
    let written = sizes.lines().filter_map(|it| it.parse::<u64>().ok()).sum();
    let line = Line::new("backup", "second_mib", mib(written), "MiB");
    printer.line(&line.beside(mib(total), "all data, of which 1 % has changed"))?;

    put_small_files(cluster)?;
    let (peak, seconds) = shell.peak_memory(r#"exec "$REMUDA" check"#)?;
    printer.line(&Line::new("backup", "check_s", seconds, "s"))?;
    printer.line(&Line::new("backup", "check_mib", mib(peak), "MiB"))
}

/// Stores different small files in one named folder, which is the worst shape for a check's memory.
fn put_small_files(cluster: &BenchCluster) -> Result<(), Failure> {
    let client = cluster.client();
    let mut entries = Vec::new();
    let mut puts = Vec::new();
    for number in 1..=SMALL_FILES {
        let name = format!("sample-{number}.txt").into_bytes();
        let (file, put) = client.begin_put_bytes(&name[..]).or_fail()?;
        let node = Node::File { file, length: name.len() as u64 };
        entries.push(Entry { name, mode: 0o644, modified: None, node });
        puts.push(put);
        if number.is_multiple_of(10_000) {
            puts.drain(..).try_for_each(|put| put.wait()?.map(drop)).or_fail()?;
        }
    }
    let tree =
        Folder::new(entries).and_then(|it| it.encode()).context(|| "make a tree".into())?.root;
    let length = tree.bytes.len() as u64;
    let file = client.put_bytes(tree.bytes).or_fail()?;
    client.set_name("small", Pointer { is_tree: true, file, length }, 0).or_fail().map(drop)
}
