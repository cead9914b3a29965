//! Tests named resources and exclusive use of a worker, through the command line.

use crate::cluster::{Cluster, LONG};

#[test]
fn a_task_waits_for_its_resources_or_gets_a_whole_worker() {
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1", "--slots", "3"]);
    let alone =
        format!("mkdir {0} && sleep 0.05 && rmdir {0}", cluster.place().join("busy").display());
    cluster
        .run(&["submit", "--wait", "--array", "0-5", "--cpus", "all", "--", "sh", "-c", &alone])
        .ok();

    cluster.run(&["submit", "--resource", "a100", "--resource", "fpga=2", "--", "true"]).ok();
    cluster_tests::wait::until("the balancer names the resources", LONG, || {
        cluster.run(&["explain", "last"]).ok().contains("needs a100=1 and fpga=2").then_some(())
    });
    for wrong in ["gpu=0", "gpu=one", "=1", "a b"] {
        assert_eq!(cluster.run(&["submit", "--resource", wrong, "--", "true"]).exit, 2, "{wrong}");
    }
}
