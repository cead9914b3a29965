//! Tests named resources and exclusive use of a worker, through the command line.

use crate::support::cluster::{Cluster, LONG};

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

#[test]
fn the_workers_of_a_local_cluster_share_no_device() {
    let cluster = Cluster::home();
    let start = "CUDA_VISIBLE_DEVICES=4,7 ROCR_VISIBLE_DEVICES=4,7 \
                 remuda dev --detach --masters 1 --storage 1 --workers 2 --slots 2";
    cluster.shell(start).ok();
    // Four tasks that wait for each other fill both workers. They request no GPU, and see both.
    cluster.prints(
        "mkdir met; run --array 1-4 --env HERE=$PWD -- sh -c 'cd $HERE/met; touch $REMUDA_INDEX
             until test $(ls | wc -l) = 4; do sleep 0.05; done; echo $CUDA_VISIBLE_DEVICES'",
        &"4,7\n".repeat(4),
    );
    let alone = "submit --array 1-8 --resource gpu=1 --env HERE=$PWD -- sh -ec '
                 mkdir $HERE/$REMUDA_RESOURCE_GPU; sleep 0.3; rmdir $HERE/$REMUDA_RESOURCE_GPU'";
    cluster.shell(alone).ok();
    cluster.prints("run --resource gpu=2 -- printenv REMUDA_RESOURCE_GPU", "4,7\n");
}
