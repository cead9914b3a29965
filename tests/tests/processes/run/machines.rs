//! Tests that a local run is the user's shell on ordinary machines: in batch jobs, on NFS and in a group's folder.

use cluster_tests::needs::{Need, has};

use crate::support::closed_site::Site;

const FLOW: &str = r#"echo a b >a.txt; export REMUDA_RUN_IDLE=0
printf '%s\n' 'flow = "w"' '[[job]]' 'name = "count"' 'each-file = "{sample}.txt"' 'shell = "wc -w <{file}"' \
    'get = "stdout={sample}.n"' >flow.toml
await_end() { for lock in .remuda-flows*/local-*/cluster/lock; do flock $lock true; done; }
"#;

/// NFS 4 refuses a lock that the mode of the file's opening does not allow.
const NFS_FLOCK: &str = r"#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
int flock(int file, int kind) {
    struct stat found;
    int mode = fcntl(file, F_GETFL) & O_ACCMODE;
    int lacks_right = kind & LOCK_SH ? mode == O_WRONLY : kind & LOCK_EX && mode == O_RDONLY;
    if (lacks_right && fstat(file, &found) == 0 && S_ISREG(found.st_mode)) return errno = EBADF, -1;
    return syscall(SYS_flock, file, kind);
}";

#[track_caller]
fn prints(script: &str, wanted: &str) {
    super::project::prints(&Site::empty().home, "", script, wanted);
}

#[test]
fn tasks_in_a_batch_job_keep_the_gpus_of_the_shell() {
    prints(
        r#"unset CUDA_VISIBLE_DEVICES ROCR_VISIBLE_DEVICES; export SLURM_JOB_ID=7 SLURM_JOB_END_TIME=4000000000
        run 'echo ${CUDA_VISIBLE_DEVICES-unset} ${ROCR_VISIBLE_DEVICES-unset} {}' ::: a"#,
        "unset unset a\n",
    );
}

#[test]
fn a_run_survives_the_kill_of_all_processes_of_an_earlier_one() {
    prints(
        r#"remuda run 'touch {}; sleep 100' ::: first & first=$!; await test -e first
        remuda run -kj1 'touch second; until [ -e go ]; do sleep 0.05; done; echo {}' ::: 1 2 >out & second=$!
        await test -e second; remuda jobs --cluster local | grep -c 'touch second'
        family() { echo $1; for child in $(pgrep -P $1); do family $child; done; }
        kill -KILL $(family $first) || :; touch go; wait $second; xargs <out
        remuda jobs --cluster local || echo $?
        touch -d '2 minutes ago' $TOP/state/remuda/run/machines/*/*/users
        run 'while [ $(ls -d {}/remuda/run/machines/*/* | wc -l) != 1 ]; do sleep 0.05; done' ::: $TOP/state"#,
        "1\n1 2\n3\n",
    );
}

#[test]
fn a_run_resumes_under_another_host_name_but_not_in_another_folder_at_its_path() {
    if !has(Need::Root) {
        return;
    }
    prints(
        r#"on() { unshare --uts sh -c 'hostname $0; remuda run -k "$@" "echo {}; test -e ../{}" ::: a b' "$@" || :; }
        touch ../a; on one | xargs; on two --resume | xargs
        cd ..; mv project old; mkdir project; cd project; on three --resume | xargs"#,
        "a b\nb\na b\n",
    );
}

#[test]
fn tasks_have_the_numbers_of_parallel_and_of_slurm() {
    prints(
        r#"unset SLURM_ARRAY_TASK_ID; show='echo $PARALLEL_SEQ:${SLURM_ARRAY_TASK_ID-none}; : {}'
        run -k "$show" ::: a b | xargs; run -k --array 5-6 "$show" | xargs; run -k --array 3,9 "$show" | xargs
        SLURM_ARRAY_TASK_ID=8 run --array 5-5 "$show"
        run -j3 'touch $PARALLEL_JOBSLOT; until [ $(ls | wc -l) = 3 ]; do sleep 0.05; done; : {}' ::: a b c; ls | xargs
        run rm -f {}.gz\; gzip {} ::: 1 || echo $?; test -e 1; run -q echo '$HOME' '|' ::: a"#,
        "1:none 2:none\n1:5 2:6\n1:3 2:9\n1:8\n1 2 3\n2\n$HOME | a\n",
    );
}

#[test]
fn a_task_lasts_for_its_process_substitution_but_not_for_a_server() {
    prints(
        r#"seq 1000 >a; run 'tee >(sleep 2; gzip >{}.gz) <{} >{}.copy' ::: a 2>&1; zcat a.gz | cmp - a
        run --timeout 60 'echo | sleep {} & sleep {} | cat & exec > >(cat)' ::: 100
        run --timeout 2 'echo > >(sleep {})' ::: 100 || echo $?"#,
        "1\n",
    );
}

#[test]
fn a_substitution_that_only_starts_programs_still_works() {
    prints(
        r#"run 'seq 13 > >(xargs -n1 sh -c "sleep 1; echo >>{}")' ::: lines 2>&1; wc -l <lines"#,
        "13\n",
    );
}

#[test]
fn a_flow_runs_with_the_locks_of_nfs_4() {
    let script = format!(
        "{FLOW}cc -shared -fPIC -o ../nfs.so -x c - <<'END'\n{NFS_FLOCK}\nEND
        LD_PRELOAD=$TOP/nfs.so remuda run --file flow.toml; cat a.n; await_end"
    );
    prints(&script, "2\n");
}

#[test]
fn two_members_of_a_group_run_a_flow_in_one_folder_and_can_remove_their_clusters() {
    if !has(Need::Root) {
        return;
    }
    // Other users cannot reach the folder of the build.
    let script = format!(
        r#"place=$(mktemp -d /tmp/remuda-test-XXXXXX); chmod 755 $place; install $(which remuda) $place
        mkdir $place/p; cd $place/p; chgrp 4400 .; chmod 2775 .; umask 002; {FLOW}
        as() {{ install -d -o $1 $place/$1; env -i HOME=$place/$1 PATH=$place:/usr/bin:/bin REMUDA_RUN_IDLE=0 \
            setpriv --reuid $1 --regid $1 --groups 4400 "${{@:2}}"; }}
        as 4321 remuda run --file flow.toml; echo c d e >b.txt; as 4322 remuda run --file flow.toml; cat a.n b.n
        await_end
        as 4321 sh -ec 'cd; mkdir -p t/tools; cd t; echo 1 >tools/f; remuda dev --detach --masters 1 --storage 1 --workers 1
            remuda submit --workdir tools --wait -- cat f; remuda dev stop; cd ..; rm -r t' >&2
        cd /; rm -r $place"#
    );
    prints(&script, "2\n3\n");
}
