//! Tests `--mem` with two sizes.

use crate::support::cluster::Cluster;

/// Task 1 needs 100 MiB, and task 2 more than any limit. Each prints its own.
const HUNGRY: &str = r#"sh -c 'echo $REMUDA_MEMORY_MIB; case {index} in
    1) (head -c 100M /dev/zero; sleep 1) | tail >/dev/null;; 2) tail /dev/zero;; esac'"#;

#[test]
fn only_the_tasks_that_exceed_the_first_size_get_the_second_and_that_uses_no_retry() {
    let cluster = Cluster::small();
    // The input makes the attempts of both sizes share their preparation.
    cluster.says(
        &format!(
            "touch a; submit --name a --input a --array 0-3 --mem 40M,300M --retries 1 -- {HUNGRY}"
        ),
        1,
        "memory_limit",
    );
    cluster.prints("remuda logs a --stdout | xargs", "40 300 300 40\n");
    let tasks = cluster.run(&["tasks", "a", "--json"]).json();
    assert_eq!([0, 1, 2].map(|it| tasks[it]["earlier_attempts"].as_u64()), [0, 1, 2].map(Some));
    assert_eq!(cluster.job("a")["lost_attempts"], 0);
    cluster.prints("remuda report a | grep -c -e '--mem 600M'", "1\n");
    cluster.prints(
        "remuda retry --failed --mem 50M --wait a >&2 || remuda logs a --stdout | xargs",
        "40 300 50 40\n",
    );
}

#[test]
fn a_task_waits_with_a_reason_until_a_worker_has_its_second_size() {
    let cluster = Cluster::small();
    cluster.says(
        &format!("remuda submit --array 0-1 --mem 40M,100T -- {HUNGRY}"),
        0,
        "no worker has the second size",
    );
    cluster.prints(
        "until remuda explain last | grep -q 'and its second size.*first size of --mem was too small'; do sleep 0.1; done
         REMUDA_NODE_DATA=own REMUDA_WORKER_MEMORY_BYTES=$((100 << 40)) REMUDA_WORKER_USER=$(id -u) remuda serve worker --cluster .remuda 2>log &
         trap 'kill $!; wait' EXIT; remuda wait last; remuda logs last --stdout | xargs",
        "40 104857600\n",
    );
    for (sizes, words) in [
        ("2G,1G", "above the first"),
        ("1G,1G", "above the first"),
        ("1G,2G,3G", "at most two"),
        ("1,5G", "--mem"),
    ] {
        cluster.says(&format!("remuda submit --mem {sizes} -- true"), 2, words);
    }
}
