//! Tests that `--reuse` derives the UUIDs that released programs did. Stored results are found by them.

use crate::support::cluster::Cluster;

/// The UUIDs are those that the program of 0.4.0 prints for this script.
#[test]
fn equal_jobs_have_the_uuids_of_release_4() {
    Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]).prints(
        r#"printf 'a,b\n1,2\n' >sheet; printf '#!/bin/sh\n' >script
        uuid() { remuda submit --hold --reuse "$@"; }
        first=$(uuid --array 1-3 -- echo {index}); echo $first
        uuid --cpus 1 --env B=2 --env A=$'\xff' -- true
        uuid --cpus 2 --mem 1G --retries 2 --grace 1s --at-most 1 --name n --script script
        uuid --table sheet --output '{b}.txt' --only-changed -- echo {a}
        uuid --each-line sheet --array 1 --stdin script --input sheet -- cat
        remuda cancel n >/dev/null; uuid --script script"#,
        "17867926-ace5-861a-9691-e27eb33f3a35\n\
         f7ec684e-543a-861e-85be-450a8a21959e\n\
         2a242962-d77b-8b9f-86a3-12c6003785f5\n\
         c47e43bd-4f4a-836c-8392-b9779d0d6da6\n\
         9c82851f-3bda-85ba-a623-22403d55e772\n\
         38ebf138-b500-87f0-b047-81c943cb7123\n",
    );
}

/// Earlier releases print that UUID. Their `find` saw nothing in some inputs.
#[test]
fn a_job_whose_inputs_were_links_has_another_uuid() {
    Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1"]).prints(
        r#"first=$(remuda submit --hold --reuse -- true)
        remuda submit --hold --reuse --input all=job:$first -- sh -c 'find $REMUDA_INPUTS/all/' |
            grep -vc 67d36b1c-ccca-86e4-81c5-ca942ea0e5f3"#,
        "1\n",
    );
}

#[test]
fn the_number_of_cpus_does_not_count_although_a_released_uuid_has_it() {
    Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "1", "--slots", "2"]).prints(
        r#"uuid() { remuda submit --wait --reuse "$@" -- echo $word; }
        word=a; { uuid --cpus 1; uuid --cpus 2; } | uniq | wc -l
        word=b; { uuid --cpus 2; uuid --cpus 1; } | uniq | wc -l
        word=c; { uuid; uuid --env OMP_NUM_THREADS=1; } | uniq | wc -l
        word=d; { uuid --cpus 1; remuda submit --wait --cpus 2 -- echo d >&2; uuid --cpus 2; } | uniq | wc -l"#,
        "1\n1\n2\n2\n");
}
