//! Measures checkpoints, a second size of memory, and `remuda debug`, from the command line.

use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, RestartPolicy, Shape};
use super::outside::Outside;
use super::report::{Line, Printer, mib};
use crate::flags::Bench;

/// Runs 120 s of work. The cluster starts its killed worker again.
const KILLED: &str = r#"
"$REMUDA" submit --checkpoint 2s -- sh -ec 'touch n; until [ $(wc -l <n) = 60 ]; do sleep 2; echo step | tee -a n; remuda checkpoint; done'
until timeout 20 "$REMUDA" wait last; do
    [ $? = 124 ]
    kill -KILL $("$REMUDA" dev status --dir . --json | grep -o '"worker-1"[^}]*' | grep -o '"pid":[0-9]*' | tr -dc 0-9)
done
[ $("$REMUDA" logs last | wc -l) = 60 ]"#;

/// Saves 1 GiB and fails. A retry changes 10 MiB of that, and saves again.
const SAVED: &str = r#"! "$REMUDA" submit --wait --checkpoint 0 -- sh -ec 'head -c 10M /dev/urandom >small
    [ -e large ] && exec remuda checkpoint; head -c 1014M /dev/urandom >large; remuda checkpoint; false'"#;

/// Runs 40 tasks of 2 s, of which two hold 200 MiB, with the sizes `$first` and one that fits twice.
const HUNGRY: &str = r#""$REMUDA" submit --wait --array 1-40 --mem $first$(awk '/MemTotal/ { print int($2 * 0.45) }' /proc/meminfo)K \
    -- sh -c '(case {index} in 13|37) head -c 200M /dev/zero;; esac; sleep 2) | tail >/dev/null'"#;

const LARGE_INPUT: &str =
    r#"head -c 2G /dev/urandom >large; "$REMUDA" submit --wait --input large -- true; rm large"#;

pub(super) fn run(runner: &ClusterRunner, flags: &Bench, printer: Printer) -> Result<(), Failure> {
    let cluster =
        runner.start(Shape { workers: 1, slots: 8, ..Shape::of(flags) }, RestartPolicy::Restart)?;
    let outside = Outside::without_server(&cluster);
    let seconds = |line: &str| outside.run(line).map(|it| it.1);
    let print = |metric, value, unit, (limit, name)| {
        printer.line(&Line::new("difficult", metric, value, unit).beside(limit, name))
    };
    let [both, large] = ["100M,", ""].map(|first| seconds(&format!("first={first}; {HUNGRY}")));
    print("two_sizes_s", both?, "s", (large?, "all tasks with the second size"))?;

    seconds(SAVED)?;
    let before = received_bytes(&cluster)?;
    seconds(r#""$REMUDA" retry --failed --wait last"#)?;
    let sent = mib(received_bytes(&cluster)? - before);
    print("second_save_mib", sent, "MiB", (mib(before), "the first save"))?;

    seconds(LARGE_INPUT)?;
    let shell = seconds(r#"echo 'test -s $REMUDA_INPUTS/large' | "$REMUDA" debug last/0"#)?;
    printer.line(&Line::new("difficult", "debug_s", shell, "s"))?;
    print("killed_s", seconds(KILLED)?, "s", (120.0, "the time that the task sleeps"))?;
    cluster.end().context(|| "end the cluster".into())
}

/// Returns the bytes that all storage nodes have been sent.
fn received_bytes(cluster: &BenchCluster) -> Result<u64, Failure> {
    let states = cluster.client().storage().or_fail()?.into_iter();
    let counts = states.map(|(_, state)| Some(state?.counters.put_bytes));
    counts.sum::<Option<u64>>().ok_or_else(|| Failure::failed("a storage node does not answer"))
}
