//! Tests which texts count as walks, and which inputs they make real.

use super::reading::Script;
use super::*;

#[test]
fn only_a_walk_that_would_miss_the_file_counts() {
    for (text, wanted) in [
        ("sh -c tar czf out.tgz -C $REMUDA_INPUTS .", true),
        ("cd \"${REMUDA_INPUTS}\" && tar -cf - ref", true),
        ("n=$(find $REMUDA_INPUTS/ref -type f)", true),
        ("grep -rc x $REMUDA_INPUTS/", true),
        ("tar -C $REMUDA_INPUTS -cf - .", true),
        ("tar -z -c -f - \\\n --exclude=x --directory=$REMUDA_INPUTS ./ref", true),
        ("tar -cPf - $REMUDA_INPUTS/r*", true),
        ("pushd $REMUDA_INPUTS; /usr/bin/find -type f", true),
        ("cd $REMUDA_INPUTS; grep -r old", true),
        ("grep --recursive old $REMUDA_INPUTS", true),
        ("find $REMUDA_INPUTS \\( -name '*.fa' -o -name 'r*' \\) -type f", true),
        ("IN=\"${REMUDA_INPUTS:?}\"; export R=$IN/ref; find $R -type f", true),
        ("grep -rE 'a|b' $REMUDA_INPUTS", true),
        ("egrep -rc \"\" $REMUDA_INPUTS", true),
        ("tar -cf $(date +%s).tar $REMUDA_INPUTS", true),
        ("tar -cf - -C$REMUDA_INPUTS .", true),
        ("find \"$REMUDA_INPUTS\"/{p,ref} -type f", true),
        ("for d in $REMUDA_INPUTS/*; do find $d -type f; done", true),
        ("IN=\"${REMUDA_INPUTS:-.}\"; find \"$IN\" -type f", true),
        ("pushd $REMUDA_INPUTS >/dev/null; find -type f", true),
        ("find $REMUDA_INPUTS -maxdepth 1 -type f -exec grep -L x {} +", true),
        ("find $REMUDA_INPUTS/ref -type f -exec grep -H x {} +", true),
        ("grep -rE \"a (b|c)$\" \"$REMUDA_INPUTS\" | grep 'd; e'", true),
        ("cd $REMUDA_INPUTS; grep -r 'a b'", true),
        ("for name in a ref; do find $REMUDA_INPUTS/$name -type f; done", true),
        ("cd $REMUDA_INPUTS; for name in a ref; do find $name -type f; done", true),
        ("cd $REMUDA_INPUTS; find $(pwd) -type f", true),
        ("for d in $REMUDA_INPUTS/a /tmp $REMUDA_INPUTS/ref; do find $d -type f; done", true),
        ("for d in $REMUDA_INPUTS/a $REMUDA_INPUTS/b; do find $d -type f; done", false),
        ("set -- x $REMUDA_INPUTS/ref; for d; do find $d -type f; done", true),
        ("set -- x $REMUDA_INPUTS/ref; find $1 -type f", false),
        ("all=(x \"$REMUDA_INPUTS/ref\"); find \"${all[@]}\" -type f", true),
        ("all=(\n x\n $REMUDA_INPUTS/ref\n)\nfind ${all[1]} -type f", true),
        ("all=($REMUDA_INPUTS/a); all+=($REMUDA_INPUTS/ref); tar c ${all[$i]}", true),
        ("all=(x $REMUDA_INPUTS/ref); find ${all[0]} $all -type f", false),
        ("sh -c 'find \"$0\" -type f' $REMUDA_INPUTS/ref >out", true),
        ("n=$(bash -eo pipefail -c 'ls; find \"$@\" -type f' _ a $REMUDA_INPUTS/ref)", true),
        ("sh -c 'cat $1; tar c .' _ $REMUDA_INPUTS/ref; find $1 -type f", false),
        ("set -- x $REMUDA_INPUTS/ref; shift; find \"$1\" -type f", true),
        ("set -- x $REMUDA_INPUTS/ref; shift 2; find \"$1\" -type f", false),
        ("f() { local l=$1; shift; find \"$1\" -type f; }; f x $REMUDA_INPUTS/ref", true),
        ("d=${1:-$REMUDA_INPUTS/ref}; find \"$d\" -type f", true),
        ("d=$REMUDA_INPUTS/ref; find \"${d%/}\" -type f", true),
        ("a=(x ref); find $REMUDA_INPUTS/${a[1]} -type f", true),
        ("d=$REMUDA_INPUTS/ref; tar cf - -C \"$(dirname $d)\" \"$(basename $d)\"", true),
        ("ls $REMUDA_INPUTS | while read -r d; do find $REMUDA_INPUTS/$d -type f; done", true),
        ("d=${1:-${REMUDA_INPUTS}/ref}; find \"$d\" -type f", true),
        ("tar -cvvfout.tar $REMUDA_INPUTS/ref", true),
        ("tar -cfhere $REMUDA_INPUTS/ref", true),
        ("tar -x -farchive $REMUDA_INPUTS/ref", false),
        ("other=genome; find $REMUDA_INPUTS/$other -type f", false),
        ("pushd $REMUDA_INPUTS; popd; find . -type f # find $REMUDA_INPUTS -type f", false),
        ("(cd $REMUDA_INPUTS && find . -type f)", true),
        ("cd $REMUDA_INPUTS; (cd /tmp; ls); echo $(find . -type f)", true),
        ("(cd $REMUDA_INPUTS && ls); find . -type f", false),
        ("find $REMUDA_INPUTS -type f -o -type l", false),
        ("find $REMUDA_INPUTS -maxdepth 0 -type f", false),
        ("find $REMUDA_INPUTS -type f -name '*.fa'", false),
        ("cd $REMUDA_INPUTS; cd /tmp; find . -type f", false),
        ("cd $REMUDA_INPUTS; tar -C /tmp -c .", false),
        ("# tar -c $REMUDA_INPUTS", false),
        ("tar chf out.tar $REMUDA_INPUTS/ref", false),
        ("tar xf $REMUDA_INPUTS/ref", false),
        ("find $REMUDA_INPUTS/ref -printf '%s\\n'", true),
        ("find $REMUDA_INPUTS/ref -printf '%p\\n'", false),
        ("tar rf all.tar $REMUDA_INPUTS/ref", true),
        ("sh -c tar xzf $REMUDA_INPUTS/ref; sh -ec tar -tf $REMUDA_INPUTS/ref", false),
        ("echo x | xargs -r grep x $REMUDA_INPUTS", false),
        ("find $REMUDA_INPUTS -type f >&2", false),
        ("find $REMUDA_INPUTS -type f 2>&1", true),
        ("find $REMUDA_INPUTS -type f -exec gzip -t {} + >&2", true),
        ("find -L $REMUDA_INPUTS -type f; find $REMUDA_INPUTS/other -type f", false),
        ("cat $REMUDA_INPUTS/ref >copy; tar cf out.tar .", false),
        ("grep -r x $REMUDA_INPUTS/ref", false),
    ] {
        assert_eq!(Walks::of(text).reach("ref", Target::File), wanted, "{text}");
    }
}

#[test]
fn a_file_keeps_the_link_to_its_own_name_if_any_program_may_ask_for_that() {
    let input = Input { name: "part", target: Target::File, has_own_name: true };
    for (rest, wanted) in [
        ("", Need::Real),
        (" | xargs -0 md5sum 2>&1 | LC_ALL=C sort >out", Need::Real),
        ("; echo $(cat a) $(ls) >out; for it in a; do cat $it; done", Need::Real),
        (" -exec wc -l {} +", Need::Real),
        (" | while read it; do cat $it; done", Need::Real),
        ("; show() { local it=$1; cat $it; }; show a", Need::Real),
        ("; show() { indexer $1; }; show a", Need::Link),
        (" -exec indexer {} +", Need::Link),
        (" | xargs indexer", Need::Link),
        ("; python3 -c 'print(1)'", Need::Link),
        ("; name=$(./name_of part)", Need::Link),
        ("; sh next.sh", Need::Link),
        ("; ./cat part", Need::Link),
        ("; realpath part", Need::Link),
        ("; cd -P part", Need::Link),
        ("; cat part/../other", Need::Link),
    ] {
        let text = format!("sh -c cd $REMUDA_INPUTS; find . -type f{rest}");
        assert_eq!(Walks::of(&text).need_of(input), wanted, "{text}");
    }
}

#[test]
fn a_folder_keeps_the_link_to_its_own_name_if_any_program_may_ask_for_that() {
    let input = Input { name: "sample", target: Target::Folder, has_own_name: true };
    for (text, wanted) in [
        ("find $REMUDA_INPUTS >list; python3 step.py", Need::Link),
        ("find $REMUDA_INPUTS -type f | sort", Need::Real),
        ("find $REMUDA_INPUTS -name '*.py'; python3 step.py", Need::Link),
        ("tar -c $REMUDA_INPUTS | zstd", Need::Real),
        ("find $REMUDA_INPUTS/sample -name '*.fq' | xargs cat", Need::Real),
        ("echo $(find $REMUDA_INPUTS/sample -type f | wc -l) >&2; python3 step.py", Need::Link),
        ("list() { find $1; }; list $REMUDA_INPUTS/sample | sort", Need::Real),
        ("list() { find $1; }; list $REMUDA_INPUTS/sample; python3 step.py", Need::Link),
    ] {
        assert_eq!(Walks::of(text).need_of(input), wanted, "{text}");
    }
}

#[test]
fn a_walk_of_an_argument_reaches_only_the_input_that_its_script_or_function_gets() {
    let scripts = [
        ("count.sh", "#!/bin/sh\nfolder=${2:?}\nfind \"$folder\" -type f"),
        ("tidy.sh", "tidy() { find \"$1\" -delete; }\nls $1; tidy out; shift; find $1"),
        (
            "short.sh",
            "while getopts i:o: it; do case $it in i) IN=$OPTARG;; o) OUT=$OPTARG;; esac; done; find $IN",
        ),
        (
            "long.sh",
            "while :; do case $1 in --out) OUT=$2; shift 2;; --in) IN=$2; shift 2;; esac; done; find $IN",
        ),
    ];
    let scripts = scripts.map(|(name, text)| Script { name: name.into(), text: text.into() });
    for (text, wanted) in [
        ("sh -c bash -e ./count.sh x $REMUDA_INPUTS/ref >out", true),
        ("tidy.sh $REMUDA_INPUTS/ref out", false),
        ("short.sh -o out -i $REMUDA_INPUTS/ref", true),
        ("short.sh -o $REMUDA_INPUTS/ref -i other", false),
        ("long.sh --in $REMUDA_INPUTS/ref", true),
        ("long.sh --out $REMUDA_INPUTS/ref --in other", false),
        ("code/count.sh $REMUDA_INPUTS/ref $REMUDA_INPUTS/other", false),
        ("pack() { tar cf ${2}.tar \"$1\"; }; n=$(pack $REMUDA_INPUTS/ref a)", true),
        ("function all {\n for it in \"$@\"; do find $it; done\n}\nall $REMUDA_INPUTS/ref", true),
        ("list() (cd /tmp; find \"$1\"); list $REMUDA_INPUTS/ref", true),
        ("function each() { for it; do find $it; done; }; each a $REMUDA_INPUTS/ref", true),
        ("all() { find \"$@\"; }; all $REMUDA_INPUTS/a $REMUDA_INPUTS/b", false),
        ("inner() { find $1; }; outer () { inner $2; }; outer a $REMUDA_INPUTS/ref", true),
        (
            "clean() { find $1 -delete; }; use() { clean tmp; cat $1/a; }; use $REMUDA_INPUTS/ref",
            false,
        ),
        ("again() { again $1; again $1; }; again $REMUDA_INPUTS/ref", false),
    ] {
        let walks = Walks::with_scripts(text, None, scripts.to_vec());
        assert_eq!(walks.reach("ref", Target::Folder), wanted, "{text}");
    }
}

#[test]
fn the_words_behind_the_code_of_a_shell_are_its_arguments() {
    let input = "$REMUDA_INPUTS/ref";
    for (words, wanted) in [
        (&["sh", "-ec", "find \"$0\" -type f", input][..], true),
        (&["nice", "/bin/bash", "-c", "tar c \"$2\" | wc -c", "_", "a b", input], true),
        (&["sh", "-c", "exec \"$@\"", "_", "find", input, "-type", "f"], true),
        (&["sh", "-c", "cat $0; tar c .", input], false),
    ] {
        let line = inner_shells::line_of(words);
        assert_eq!(Walks::of(&line).reach("ref", Target::File), wanted, "{line}");
    }
}

#[test]
fn a_link_stays_for_an_inner_shell_that_reads_it_as_argument_zero() {
    let input = Input { name: "ref", target: Target::File, has_own_name: true };
    for (rest, wanted) in [
        ("; sh -ec 'realpath \"$0\"' ref", Need::Link),
        (" | xargs -n1 bash -e -c 'realpath \"$0\"'", Need::Link),
        ("; realpath \"$0\"", Need::Real),
    ] {
        let text = format!("sh -ec cd $REMUDA_INPUTS; find . -type f{rest}");
        assert_eq!(Walks::of(&text).need_of(input), wanted, "{text}");
    }
}

#[test]
fn a_removed_copy_counts_unless_the_text_may_walk_it() {
    for (text, wanted) in [
        ("trap 'rm -rf work' EXIT; rsync -a $REMUDA_INPUTS/ref work", true),
        ("cp --recursive $REMUDA_INPUTS/ref work; find $REMUDA_INPUTS/other; rm -r work", true),
        ("cp -r $REMUDA_INPUTS/ref work; find work; rm -r work", false),
        ("cp -r $REMUDA_INPUTS/ref work", false),
    ] {
        assert_eq!(Walks::of(text).removes_copy, wanted, "{text}");
    }
}

#[test]
fn only_a_program_that_takes_the_name_of_an_input_replaces_it() {
    let replaces = |text| Walks::of(&format!("cd $REMUDA_INPUTS; {text}")).replaces("a");
    for text in ["sed -i.old 1d a", "sed -Ei 1d a", "rm -f a", "mv a /tmp", "gzip -df a"] {
        assert!(replaces(text), "{text}");
    }
    for text in ["sed 1d a", "rm /tmp/a", "rm a/b", "gzip -dcf a"] {
        assert!(!replaces(text), "{text}");
    }
}

#[test]
fn a_symbolic_link_or_a_copy_is_no_hard_link() {
    for text in ["cd a && /bin/ln -f b c", "cp -al a b", "cp --link a b", "os.link(a, b)"] {
        assert!(Walks::of(text).makes_hard_links, "{text}");
    }
    for text in [
        "ln -sf a b",
        "ln --symbolic a b",
        "cp -L a b; ls -l",
        "os.symlink(a, b)",
        "for ln in open(a):",
        "while read ln; do :; done",
        "ln = a",
    ] {
        assert!(!Walks::of(text).makes_hard_links, "{text}");
    }
}

#[test]
fn any_search_misses_a_folder_unless_a_slash_follows_it() {
    for (text, wanted) in [
        ("find $REMUDA_INPUTS/in/ref -name '*.fa'", true),
        ("cd $REMUDA_INPUTS; tar -c in/", true),
        ("find $REMUDA_INPUTS/in/ref/ -type f", false),
        ("find $REMUDA_INPUTS -maxdepth 1", false),
        ("cd $REMUDA_INPUTS/in/ref; find .; tar -c -C $REMUDA_INPUTS/in/ref .", false),
        ("find -H $REMUDA_INPUTS", true),
        ("find $REMUDA_INPUTS/in/ref -maxdepth 1", true),
        ("find $REMUDA_INPUTS/in -maxdepth 2", true),
        ("echo \"cannot find $REMUDA_INPUTS/in/ref\"; die \"Can't find $REMUDA_INPUTS\"", false),
    ] {
        assert_eq!(Walks::of(text).reach("in/ref", Target::Folder), wanted, "{text}");
    }
}

#[test]
fn a_lock_concerns_only_the_inputs_that_it_may_lie_in_or_around() {
    for (locked, wanted) in [
        ("$REMUDA_INPUTS/in/ref", true),
        ("-w 5 $REMUDA_INPUTS/in/ref/deep/lock", true),
        ("$REMUDA_INPUTS/in", true),
        ("$REMUDA_INPUTS/$folder/r*", true),
        ("$REMUDA_INPUTS/in/reference", false),
        ("$REMUDA_INPUTS/other/in/ref", false),
        ("/tmp/in/ref", false),
    ] {
        let walks = Walks::of(&format!("flock {locked} cat $REMUDA_INPUTS/in/ref"));
        assert_eq!(walks.locks("in/ref"), wanted, "{locked}");
    }
}

#[test]
fn a_lock_is_seen_behind_descriptors_real_paths_and_placeholders() {
    for (text, wanted) in [
        ("( flock -x 9; work ) 9<\"$REMUDA_INPUTS/a/f\"", true),
        ("exec 9< $REMUDA_INPUTS/a/f; flock 9; work", true),
        ("exec {fd}<>$REMUDA_INPUTS/a/f; flock $fd", true),
        ("f=$(realpath $REMUDA_INPUTS/a/f); flock $f work", true),
        ("flock $(dirname $REMUDA_INPUTS/a/f)/f work", true),
        ("ln -s $REMUDA_INPUTS/a here; flock here/f work", true),
        ("ls $REMUDA_INPUTS/a/* | xargs -I{} flock {} work", true),
        ("ls $REMUDA_INPUTS/a/* | while read f; do flock $f work; done", true),
        ("lock=/tmp/lock; flock $lock work $REMUDA_INPUTS/a", false),
        ("R=$REMUDA_INPUTS/a; L=\"${L:-$R/f}\"; { flock 9; work; } 9<\"$L\"", true),
        ("F=$REMUDA_INPUTS/a/f; flock \"${F%/*}\" work", true),
        ("L=\"flock $REMUDA_INPUTS/a/f\"; $L work", true),
        ("f() { flock 0; work; }; f <$REMUDA_INPUTS/a/f", true),
        ("cd $REMUDA_INPUTS && flock $L work", true),
        ("sh -c 'flock \"$1\"/f work' _ {input:a}", true),
        ("python3 -c 'subprocess.run([\"flock\", path])'", true),
        ("perl -e 'flock(F,2)'", true),
        ("out=$HOME/results; flock $out/lock work $REMUDA_INPUTS/a", false),
        ("( flock 9; work $REMUDA_INPUTS/a ) 9>results.lock", false),
        ("yarn --frozen-lockfile $REMUDA_INPUTS/a", false),
        ("flock $RESULT.lock work $REMUDA_INPUTS/a", false),
        ("F=$REMUDA_INPUTS/a/f; flock $F.lock work", true),
        ("flock {input:a}/f work", true),
        ("python3 -c 'fcntl.flock(file, fcntl.LOCK_EX)'", true),
        ("exec 9>/tmp/lock; flock 9; sort <$REMUDA_INPUTS/a/f", false),
        ("exec 3<$REMUDA_INPUTS/a/f; flock $TMPDIR/lock work", false),
        ("flock {input:b}/f work {input:a}", false),
        ("echo counting the flock; work $REMUDA_INPUTS/a", false),
        ("echo \"flock $REMUDA_INPUTS/a/f work\" | sh", true),
        ("work $REMUDA_INPUTS/a flock.csv big-flock flock/sizes", false),
        ("echo $(flock $REMUDA_INPUTS/a/f work)", true),
        ("python3 -c 'if not flock(file, 2): work()'", true),
        ("$HOME/bin/flock $REMUDA_INPUTS/a/f work", true),
    ] {
        assert_eq!(Walks::of(text).locks("a"), wanted, "{text}");
    }
}
