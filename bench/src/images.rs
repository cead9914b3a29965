//! Measures the first task in a stored image on an empty worker, and the rate of tasks in it.

use terminal::failure::Failure;

use super::cluster::BenchCluster;
use super::locality::sent_bytes;
use super::outside::Outside;
use super::report::{Line, Printer, mib};

const SERVER: &str = r#"
printf '{version: 0.1, log: {level: error}, storage: {filesystem: {rootdirectory: registry}},
  http: {addr: "%s"}}' $SERVER >registry.yml
exec docker-registry serve registry.yml 2>registry.log"#;

/// Makes an image of this machine's shell, 16,384 files of 64 KiB, and 16 of 64 MiB.
const MAKE: &str = r#"
mkdir -p root/opt/small root/opt/large
cp -L --parents /bin/sh /bin/true $(ldd /bin/sh | grep -o '/[^ ]*') root
head -c 1G /dev/urandom | split -a 4 -b 64K - root/opt/small/
head -c 1G /dev/urandom | split -b 64M - root/opt/large/
umoci init --layout made; umoci new --image made:1
tar -C root -cf layer.tar .; rm -r root
umoci raw add-layer --image made:1 layer.tar; rm layer.tar
skopeo copy -q --dest-tls-verify=false oci:made:1 docker://$SERVER/bench; rm -r made"#;

const IMAGE_BYTES: u64 = 2 << 30;

const PULL: &str = "skopeo copy -q --src-tls-verify=false docker://$SERVER/bench oci:pulled:1
umoci raw unpack --rootless --image pulled:1 unpacked";

const PEER: &str = "skopeo copy and umoci raw unpack";

/// Short turns give both sides the same share of a machine's slow spells.
const TURNS: u32 = 10;
const TASKS: u32 = 4_000;

pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    let outside = Outside::serve(cluster, "", SERVER)?;
    outside.run(MAKE)?;
    let (_, peer_s) = outside.run(PULL)?;
    outside.run("rm -r pulled unpacked")?;
    let (_, import_s) = outside.run(r#""$REMUDA" put --image docker://$SERVER/bench bench"#)?;
    printer.line(&Line::new("images", "import_s", import_s, "s").beside(peer_s, PEER))?;

    // An import leaves nothing in the cache of a worker.
    let submit =
        |rest: &str| outside.run(&format!(r#""$REMUDA" submit --wait {rest}"#)).map(|it| it.1);
    let before = sent_bytes(cluster.client())?;
    let first_s = submit("--image name:bench -- sh -c :")?;
    printer.line(&Line::new("images", "first_task_s", first_s, "s").beside(peer_s, PEER))?;
    let fetched = mib(sent_bytes(cluster.client())? - before);
    printer.line(
        &Line::new("images", "fetched_mib", fetched, "MiB").beside(mib(IMAGE_BYTES), "the image"),
    )?;

    let mut inside_s = 0.0;
    let mut plain_s = 0.0;
    for _ in 0..TURNS {
        inside_s += submit(&format!("--image name:bench --array 1-{TASKS} -- /bin/true"))?;
        plain_s += submit(&format!("--array 1-{TASKS} -- /bin/true"))?;
    }
    let [inside, plain] = [inside_s, plain_s].map(|it| f64::from(TURNS * TASKS) / it);
    printer.line(
        &Line::new("images", "tasks_per_s", inside, "tasks/s").beside(plain, "without an image"),
    )
}
