//! Tests the parts of a flow's file that real pipelines share: defaults, imports, variables and filters.

use super::prints;

#[test]
fn steps_get_defaults_and_variables_and_commands_get_words() {
    prints(
        r#"begin 'vars = { extra = ["-k", "a b"], none = [], ref = { build = 37 }, tools = ["x"] }' \
            '[defaults]' 'mem = "100M"' 'env = { A = "a", B = "b" }'
        step words "printf '[%s]' {var:extra} {var:none} {input:no} {var:ref.build} {cpus} {mem} \$A\$B" \
            'optional-input = "no=absent"' 'cpus = 2' 'env = { B = "c" }' 'get = "stdout=out"'
        step y 'echo y' 'when = { tools = "y" }' 'get = "stdout=y"'
        flow; cat out; echo; ls y 2>/dev/null || echo off
        printf '[ref]\nbuild = 38.10\n' >v.toml; echo 'extra = ["v"]' >w.toml
        remuda run f.toml --vars v.toml --vars w.toml --set 'extra=s,t\,u' --set tools=x,y >&2; cat out y
        echo 'typo = 1' >v.toml; flow --vars v.toml; begin; step a 'echo {mem}'; flow"#,
        "[-k][a b][37][2][100][ac]\noff\n[s][t,u][38.10][2][100][ac]y\nexit 2\nexit 2\n",
    );
}

#[test]
fn an_import_has_names_and_variables_of_its_own() {
    prints(
        r#"printf '%s\n' 'vars = { source = "", word = "default" }' >f.toml
        step make 'echo {var:word} $E $(cat {input:i})' 'rows = "{var:source}"' 'input = "i=job:{var:source}/stdout"' 'skip-on = 9'
        step show 'cat {input:i}' 'rows = "make"' 'input = "i=job:make/stdout"'; mv f.toml part.toml
        import() { printf '%s\n' '[[job]]' "name = '$1'" 'import = "part.toml"' "${@:2}" >>f.toml; }
        begin '[defaults]' 'env = { E = "top" }'; step read 'echo {s}' 'param = "s=a"'
        import one 'vars = { source = "read" }'; import two 'vars = { source = "one-show", word = "w" }' 'env = { E = "own" }'
        import off 'vars = { source = "read" }' 'when = false'
        step all 'cat {inputs:i}' 'input = "i=job:two-show/stdout"' 'get = "stdout=out"'
        new; flow; cat out; import bad 'vars = { typo = 1 }'; flow
        begin; printf '%s\n' '[[job]]' 'name = "self"' 'import = "f.toml"' >>f.toml; flow"#,
        "read: 1 to run one-make: 1 to run one-show: 1 to run two-make: 1 to run two-show: 1 to run all: 1 to run\n\
         w own default top a\nexit 2\nexit 2\n",
    );
}

#[test]
fn where_chooses_rows_before_they_are_grouped_and_may_leave_none() {
    prints(
        r#"printf 'sample,lane,fq2\na,1,\nb,1,x\nb,2,y\nb,3,\n' >s.csv
        step all '[ {lane} != 2 ] || exit 9' 'table = "s.csv"' 'skip-on = 9'
        step single 'echo single' 'rows = "all"' 'where = { fq2 = "" }'
        step paired 'echo paired' 'rows = "all"' 'where-not = { fq2 = "" }'
        step map 'echo {sample}{lane} $(cat {input:s} {input:p})' 'rows = "all"' 'optional-input = ["s=job:single/stdout", "p=job:paired/stdout"]'
        step some 'cat {inputs:m}' 'rows = "map"' 'where = { lane = [1, 2] }' 'group-by = "sample"' 'input = "m=job:map/stdout"' 'get = "stdout=out/{sample}"'
        flow; cat out/* | xargs; sed -i /[xy]$/d s.csv; flow; cat out/b; why; step typo true 'rows = "all"' 'where = { no = 1 }'; flow"#,
        "a1 single b1 paired\nb1 paired\nexit 2\n",
    );
}

#[test]
fn until_leaves_later_results_and_the_temporary_outputs_that_they_need() {
    prints(
        r#"begin 'keep-runs = 1' 'vars.n = 0'; step temp "echo temp >>$top/log; echo 1" 'temporary = true'
        step mid 'cat {input:t}; : {var:n}' 'input = "t=job:temp/stdout"'
        step late "echo late >>$top/log; cat {input:t}" 'input = "t=job:temp/stdout"' 'get = "stdout=out"'
        step other "echo other >>$top/log"
        new --until mid; flow --until mid; ls out 2>/dev/null || echo none; flow
        for n in 1 2 3; do flow --until other --fresh other; done; new; sort $top/log | uniq -c | xargs; flow --until typo"#,
        "temp: 1 to run mid: 1 to run\nnone\n\n1 late 4 other 1 temp\nexit 2\n",
    );
}
