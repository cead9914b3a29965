//! Tests the commands that look into a flow by its steps and rows.

use super::FUNCTIONS;
use crate::support::cluster::Cluster;

#[test]
fn a_local_flow_is_inspected_by_step_and_sample() {
    let script = r#"here; export MODE=mine; echo 1 >in.txt
        step make 'echo {sample} $MODE; [ {sample} != b ]' 'param = "sample=a,b"' 'input = "in.txt"'
        step copy 'cat {input:m}; : {sample}' 'rows = "make"' 'input = "m=job:make/stdout"' 'get = "stdout=out/{sample}.txt"'
        remuda run f.toml --graph | grep -c '"make" -> "copy"'; flow; $(grep -o 'remuda logs.*' said)
        with() { remuda "$1" --file f.toml "${@:2}"; }
        with logs make/a; with logs make/1; with logs make --stdout | xargs; with logs make/c || echo "no row"
        with debug make/sample=b --run || echo "exit $?"; with debug make || echo "exit $?"
        with tasks --failed | grep -c sample=b; with tasks make --json | grep -c '"failed"'
        with report | awk '$1 == "make" || $1 == "copy" { print $1, $2, $3, $4 }'; with report make | grep -c '^1 failed'
        with explain make/b >&2; with explain out/a.txt | grep -v '^task'
        echo edit >out/a.txt; with explain out/a.txt --json | grep -o 'is_current.*false' | tr -d '" '; with explain in.txt || echo "no origin""#;
    Cluster::home().prints(
        &format!("{FUNCTIONS}{script}"),
        "1\nexit 1\nb mine\na mine\nb mine\na mine b mine\nno row\nb mine\nexit 1\nexit 2\n1\n1\nmake 1 1 0\ncopy 1 0 1\n1\n\
         step     copy sample=a\ncommand  cat {input:m}; : a\ninput    m=job:make[sample=a]/stdout\nis_current:false\nno origin\n",
    );
}
