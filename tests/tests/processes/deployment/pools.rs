//! Tests `remuda pool` with providers that start workers on this machine.

use crate::support::cluster::Cluster;

/// A provider that keeps a file for each allocation. The file `broken` replaces the worker's script.
const PROVIDER: &str = r#"
mkdir -p allocations tmp
# The checkout may be closed to `nobody`.
export REMUDA_WORKER_USER=$(id -un)
cat >local.sh <<'END'
#!/bin/sh
case $1 in
  start)
    [ ! -e hangs ] || sleep 60
    cat >$POOL_TOKEN.sh
    [ ! -e broken ] || cp broken $POOL_TOKEN.sh
    echo >>starts
    : >allocations/$POOL_TOKEN
    TMPDIR=$PWD/tmp setsid sh -c 'timeout 100 sh $0.sh >$0.log 2>&1; rm allocations/$0' $POOL_TOKEN &
    echo $POOL_TOKEN;;
  list) for it in $(ls allocations); do echo $it $it running; done;;
  log) cat $POOL_TOKEN.log;;
esac
END
chmod +x local.sh
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
await() { until eval "$1"; do sleep 0.2; done; }
"#;

fn without_workers(more: &[&str]) -> Cluster {
    Cluster::start(&[&["--masters", "1", "--storage", "1", "--workers", "0"], more].concat())
}

#[test]
fn a_pool_starts_workers_only_for_tasks_that_could_run_and_they_leave() {
    let script = r#"
        held=$(remuda submit --hold --array 1-9 -- true)
        remuda submit --after $held --array 1-9 -- true >/dev/null
        remuda submit --name large --mem 2G -- true >/dev/null
        remuda submit --name few --array 1-4 --at-most 2 --resource tool -- sh -c 'sleep 0.5; echo {index}' >/dev/null
        remuda pool ./local.sh --max 5 --mem 1G --resource tool --idle-timeout 2s 2>said &
        await 'remuda explain large | grep -q "pool local: .*2.0 GiB of memory fit none"'
        remuda wait few >/dev/null
        await '[ -z "$(ls allocations)" ]'
        remuda logs few --stdout
        wc -l <starts
        remuda pool list --json | grep -o '"max":5'
        kill $!; wait $!
        remuda pool list --json"#;
    without_workers(&["--closed"])
        .prints(&format!("{PROVIDER}{script}"), "1\n2\n3\n4\n2\n\"max\":5\n[]\n");
}

#[test]
fn a_pool_of_large_machines_starts_one_only_for_a_task_that_needs_its_second_size() {
    let script = r#"
        export REMUDA_CLUSTER=$PWD/.remuda; mkdir -p large/allocations large/tmp
        remuda pool ./local.sh --name small --max 1 --mem 100M --idle-timeout 2s 2>said &
        env -C large remuda pool ../local.sh --name large --max 5 --mem 1G --idle-timeout 2s 2>said &
        await '[ $(remuda pool list | grep -c "small\|large") = 2 ]'
        remuda submit --array 1-4 --mem 40M,500M -- sh -c 'until [ -e $0/go ]; do sleep 0.1; done
            [ {index} != 1 ] || (head -c 100M /dev/zero; sleep 8) | tail >/dev/null' $PWD >/dev/null
        await '[ -e starts ]'; sleep 3; test ! -e large/starts
        touch go; remuda wait last; wc -l <large/starts
        await '[ -z "$(find allocations large/allocations -type f)" ]'"#;
    without_workers(&[]).prints(&format!("{PROVIDER}{script}"), "1\n");
}

#[test]
fn explain_shows_why_allocations_fail() {
    let script = r#"
        remuda submit -- true >/dev/null
        touch hangs
        remuda pool ./local.sh --max 1 --call-timeout 1s 2>said &
        await 'remuda explain last | grep -q "local.sh start: no answer within 1s"'
        kill $!; wait $!
        rm hangs
        echo 'printf "remuda: \033[1mnot found"' >broken
        remuda pool ./local.sh --max 1 2>said &
        await 'remuda explain last | grep "before its worker joined: " >found'
        sed 's/.*joined: //' found"#;
    without_workers(&[]).prints(&format!("{PROVIDER}{script}"), "remuda:  [1mnot found\n");
}

#[test]
fn a_wrong_provider_is_refused_with_its_cause() {
    let cluster = without_workers(&[]);
    cluster.says("remuda pool lsf --max 1", 2, "write slurm, pbs, kubernetes");
    let script =
        |text| format!("printf '{text}' >it.sh; chmod +x it.sh; remuda pool ./it.sh --max 1");
    cluster.says(&script(r"#!/bin/sh\r\nexit 0\r\n"), 2, "Windows");
    cluster.says(
        &script(r"#!/bin/sh\necho no such account >&2; exit 1"),
        1,
        "check: no such account",
    );
}

#[test]
fn the_provider_for_pbs_starts_lists_and_cancels_with_stand_ins() {
    let script = r#"
        mkdir bin; export PATH=$PWD/bin:$PATH XDG_STATE_HOME=$PWD
        tool() { printf '#!/bin/sh\n%s\n' "$2" >bin/$1; chmod +x bin/$1; }
        tool qsub 'case "$*" in *" -h "*) echo 6.pbs;; *) echo "$*" >queued; echo 7.pbs;; esac'
        tool qselect '[ ! -e queued ] || echo 7.pbs'
        tool qstat 'printf "Job Id: 7.pbs\n    Job_Name = %s\n    job_state = Q\n    comment = Not Running: no nodes\n" $(sed "s/.* //" queued)'
        tool qdel 'echo $1 >>deleted'
        remuda submit -- true >/dev/null
        remuda pool pbs --max 1 --cpus 8 --mem 1G --time 2h --resource gpu=1 -- -q big 2>said &
        await 'remuda explain last | grep -q "not granted yet: Not Running: no nodes"'
        kill $!; wait $!
        grep -o -- '-l .* big' queued; cat deleted"#;
    let wanted = "-l walltime=7200 -l select=1:ncpus=8:mem=1024mb:ngpus=1 -q big\n6.pbs\n7.pbs\n";
    without_workers(&[]).prints(&format!("{PROVIDER}{script}"), wanted);
}

#[test]
fn providers_list_and_cancel_at_the_server_that_has_their_allocations() {
    let script = r#"
        mkdir bin; export PATH=$PWD/bin:$PATH XDG_STATE_HOME=$PWD
        export POOL_NAME=p POOL_TOKEN=t POOL_ID=7 POOL_STATE=running
        for it in qselect qdel squeue scancel; do
          printf '#!/bin/sh\necho %s $PBS_DEFAULT $SLURM_CLUSTERS $SLURM_JWT $1 >>asked\n' $it >bin/$it
          chmod +x bin/$it
        done
        for verb in list cancel; do sh $POOLS/pbs $verb -q work@far; done
        SBATCH_CLUSTERS=far SLURM_JWT=key sh $POOLS/slurm list
        sh $POOLS/slurm cancel -M a,b
        sed 's/ --user=.*//' asked"#;
    let wanted = "qselect far -u\nqdel far 7\nsqueue far key\nscancel a,b --name=remuda-p-t\n";
    let pools = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/pools");
    without_workers(&[]).prints(&format!("POOLS='{pools}'{script}"), wanted);
}

#[test]
fn a_worker_for_upkeep_deletes_unused_files_and_runs_no_task_of_a_user() {
    let script = r#"
        remuda submit --cpus all -- true >/dev/null
        REMUDA_WORKER_UPKEEP_ONLY=true TMPDIR=$PWD/tmp remuda serve worker --cluster .remuda 2>said &
        await 'remuda nodes | grep -q worker'
        remuda ring sweep --wait >/dev/null
        remuda explain last | head -n 1 | grep -o 'is queued'"#;
    without_workers(&[]).prints(&format!("{PROVIDER}{script}"), "is queued\n");
}
