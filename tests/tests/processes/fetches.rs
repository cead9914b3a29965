//! Tests which files `--get` and `get --as` choose, and which they replace.

use crate::cluster::Cluster;

#[test]
fn no_other_file_takes_the_place_of_a_missing_one() {
    let cluster = Cluster::small();
    let sort = "sh -c 'echo raw >$0.raw.bam; test $0 = bad || echo sorted >$0.bam' {s}";
    for samples in ["bad,a", "a,bad,b"] {
        let script =
            format!("submit --param s={samples} --output '*' --get 'out/{{s}}.bam' -- {sort}");
        cluster.says(&script, 0, "1 done tasks have no output");
        cluster.prints("test ! -e out/bad.bam; cat out/a.bam", "sorted\n");
    }
    // One sample has the name of the file that all tasks write.
    cluster.prints(
        "submit --param s=a,x --output x.bam --get 'all/{s}.bam' -- sh -c 'echo $0 >x.bam' {s}
         cat all/a.bam all/x.bam",
        "a\nx\n",
    );
}
