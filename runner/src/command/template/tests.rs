//! Compares filled commands with what a real bash makes of them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use super::*;

fn template(typed: &[&str], has_groups: bool) -> Result<Template, Failure> {
    let typed = Vec::from_iter(typed.iter().map(|word| word.as_bytes().to_vec()));
    let offer = &Offer { width: 1, ..Offer::default() };
    Template::parse(
        &typed,
        &Surroundings { is_quoted: false, offer, has_groups, needs_shell: false },
    )
}

fn filled(typed: &[&str], values: &[&[u8]]) -> Result<Filled, String> {
    let items = Vec::from_iter(values.iter().map(|value| Item::of(value.to_vec())));
    template(typed, items.len() > 1).unwrap().fill(&items, 7)
}

fn printed(typed: &[&str], values: &[&[u8]]) -> String {
    let words = filled(typed, values).unwrap().words;
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let output = Command::new(words.next().unwrap()).args(words).output().unwrap();
    [output.stdout, output.stderr].concat().escape_ascii().to_string()
}

#[test]
fn a_value_stays_text_at_every_place() {
    let commands: [&[&str]; 21] = [
        &["$BASH -c \"printf %s. {}\""],
        &["\"${BASH}\" -c 'printf %s. {}'"],
        &["printf", "%s."],
        &["A={}", "sh", "-c", "printf %s. \"$A\" # {}"],
        &["printf %s."],
        &["printf %s \"{}.\""],
        &["printf %s '{}.'"],
        &["printf %s. $nothing{}"],
        &["printf %s. {}>&1"],
        &["printf %s \"$(printf %s. \"{}\")\""],
        &["printf %s \"`printf %s. {}`\""],
        &["x=`printf %s. \"{}\"`; printf %s \"${x}\""],
        &["# it's\n: $((1<<2)) ${x:-a} $'\\t' a#b <<<x\nprintf %s. {}"],
        &["case a in a) printf %s. {};; esac"],
        &["sh", "-c", "printf %s. {}"],
        &["env", "bash", "-eo", "pipefail", "-c", "--", "printf %s. \"{}\""],
        &["sh", "-c", "printf %s. \"$1\"", "_", "{}"],
        &["sh -c 'printf %s. {}'"],
        &["true && /bin/sh 2>&1 -ec \"printf %s. '{}'\""],
        &["sh -c 'printf %s. \"$0\"' {}"],
        &["sh", "-c", "bash -c 'printf %s. \"{}\"'"],
    ];
    let values: [&[u8]; 11] = [
        b"2",
        b"",
        b"a  b",
        b"';echo no;'",
        b"\";echo no;\"",
        b"$(echo no)`echo no`",
        b"\\",
        b"\\\necho no\n",
        b"\xff{}{line}",
        b"~ * ) #",
        b"\\\"\\'\\$x",
    ];
    for command in commands {
        for value in values {
            assert_eq!(
                printed(command, &[value]),
                format!("{}.", value.escape_ascii()),
                "{command:?}"
            );
        }
    }
}

#[test]
fn an_unknown_place_takes_only_plain_values() {
    for text in [
        "echo $(({}))",
        "echo ${x:-{}}",
        "cat <<E\n{}\nE",
        "echo $'{}'",
        "echo \"$(case a in a) echo {};; esac)\"",
    ] {
        assert_eq!(printed(&[text], &[b"12"]), "12\\n");
        assert!(filled(&[text], &[b"$(x)"]).is_err(), "{text}");
    }
}

#[test]
fn placeholders_take_parts_of_paths_and_leave_other_braces() {
    let text = "printf '%s ' {.} {/} {//} {/.} {#} {1/} a{2} ${1} \\{} x{a,b}";
    assert_eq!(
        printed(&[text], &[b"d.x/f.tar.gz"]),
        "d.x/f.tar f.tar.gz d.x f.tar 7 f.tar.gz a{2} {} xa xb "
    );
    assert_eq!(printed(&["printf", "%s,", "{//}"], &[b"f", b"/f", b"a//b/", b"/"]), ".,/,a,/,");
}

#[test]
fn the_word_around_a_placeholder_is_repeated_for_each_item() {
    let commands: [&[&str]; 3] = [
        &["printf", "[%s]", "p/{}"],
        &["d=p; printf '[%s]' \"$d\"/{}|cat"],
        &["sh -c 'printf \"[%s]\" \"p/{}\"'"],
    ];
    for command in commands {
        assert_eq!(printed(command, &[b"a b", b"c"]), "[p/a b][p/c]", "{command:?}");
    }
    assert!(template(&["echo $(pwd)/{}"], true).is_err());
}

#[test]
fn other_interpreters_refuse_only_a_value_that_could_run() {
    let refuses = |typed: &[&str], value: &[u8]| filled(typed, &[value]).is_err();
    assert!(
        refuses(&["python3", "-c", "open('{}')"], b"it's")
            && refuses(&["awk 'BEGIN { print \"{}\" }'"], b"\"")
    );
    assert!(!refuses(&["python3", "-c", "open('{}')"], b"a b"));
    assert!(
        !refuses(&["sed", "-i", "s/a/b/"], b"it's") && !refuses(&["awk -v f={} 1 {} >{}"], b"it's")
    );
}

#[test]
fn habits_that_would_do_something_else_are_refused() {
    let commands: [&[&str]; 23] = [
        &["rm", "-f", "{}.gz;", "gzip", "{}"],
        &["rm", "-f", "old;", "sh", "{}"],
        &["echo", "{}", "| tee", "{}.log"],
        &["cp", "{}", "$PATH"],
        &["cp", "{}", "${PATH}/{/}"],
        &["echo", "$PARALLEL_SEQ"],
        &["echo", "{}", ">>log"],
        &["echo", "{}", "|wc"],
        &["echo", "{}", ">&2"],
        &["cp", "{}", "{%_demo}.bak"],
        &["echo", "{#a_}"],
        &["echo", "{/old/new}"],
        &["echo $(({%} - 1))"],
        &["a", "{}", ";", "b"],
        &["a", ">{}"],
        &["a {..}"],
        &["a", "{2}"],
        &["cat", "{}", "|", "wc"],
        &["echo {%}"],
        &["echo {= s/a// =}"],
        &["cat", "{file}"],
        &["true;"],
        &["true # x"],
    ];
    for command in commands {
        assert!(template(command, false).is_err(), "{command:?}");
    }
    let plain: [&[&str]; 11] = [
        &["awk", "{print $1}"],
        &["awk", "$NO_SUCH_NAME", "{}"],
        &["sh", "-c", "$PATH", "{}"],
        &["sed", "s/a/b/;", "{}"],
        &["sqlite3", "{}", "select '{}' from t;"],
        &["printf", "{%s}\\n", "{%Y-%m}"],
        &["npm", "view", "{}", ">=1.0"],
        &["grep", ">chr1", "{}"],
        &["grep", "{}", "-e", ">chr1"],
        &["echo", "{%raw%}", "{# a #}", "{}"],
        &["ls {/usr/a,/usr/b}/{}"],
    ];
    for command in plain {
        assert!(template(command, false).is_ok(), "{command:?}");
    }
}

#[test]
fn a_command_in_a_subscript_does_not_reach_arithmetic() {
    for text in ["[[ {} -gt 1 ]]", "let x={}", "a[{}]=1", "f={}; echo $((f))"] {
        assert!(filled(&[text], &[b"a[$(b)]"]).is_err(), "{text}");
    }
}

#[test]
fn groups_of_several_values_are_filled_as_by_parallel() {
    let item = |values: &[&str]| Item {
        values: values.iter().map(|value| value.as_bytes().to_vec()).collect(),
        ..Item::default()
    };
    let offer = &Offer { width: 6, ..Offer::default() };
    let around = Surroundings { is_quoted: false, offer, has_groups: true, needs_shell: false };
    let cases: [(&[&str], &str); 4] = [
        (&["echo", "x{}y"], "echo xay x1y xby x2y"),
        (&["echo x{}y"], "echo xay x1y xby x2y"),
        (&["echo", "{4}", "{5}", "x{6}"], "echo 2 x"),
        (&["echo {4} {5} \"{6}\""], "echo 2  \"\""),
    ];
    for (typed, wanted) in cases {
        let typed = Vec::from_iter(typed.iter().map(|word| word.as_bytes().to_vec()));
        let template = Template::parse(&typed, &around).unwrap();
        let filled = template.fill(&[item(&["a", "1"]), item(&["b", "2"])], 1).unwrap();
        assert_eq!(String::from_utf8(line_of(&filled.words, filled.is_text)).unwrap(), wanted);
    }
}

#[test]
fn each_way_into_a_further_shell_warns_of_a_harmful_value() {
    for text in [
        "script -qc 'echo {}' /dev/null",
        "sg staff 'echo {}'",
        "su --command 'echo {}'",
        "sbatch --wrap 'echo {}'",
        "sbatch --wrap='echo {}'",
        "env -S 'echo {}'",
        "f={}; eval \"echo $f\"",
        r#"f={}; bash -c "echo \"$f\"""#,
        r#"line="echo {}"; script -qc "$line" log"#,
    ] {
        assert!(filled(&[text], &[b"a;b"]).is_err(), "{text}");
        assert!(filled(&[text], &[b"ab"]).is_ok(), "{text}");
    }
    for text in [
        "eval \"$(hook)\"; echo {}",
        "python watch {}",
        "./eval.sh {}",
        "wc {}; work eval",
        "env A=b ls -S {}",
        "./script -c {}",
        r#"f={}; eval "$($HOME/conda hook)""#,
        r#"f={}; sh -c "cat \$1" _ "$f""#,
    ] {
        assert!(filled(&[text], &[b"a;b"]).is_ok(), "{text}");
    }
}

#[test]
fn a_blank_or_wildcard_warns_only_where_a_further_shell_would_split_or_expand_it() {
    let cases: [(&[&str], bool); 13] = [
        (&["ssh", "host", "rm", "-f", "{}"], true),
        (&["ssh -t host rm {}"], true),
        (&["su", "-c", "rm {}"], true),
        (&["eval rm {}"], true),
        (&["sbatch --wrap='rm {}'"], true),
        (&["echo rm {} | sh"], true),
        (&["f={}; eval rm $f"], true),
        (&["ssh", "host", "rm '{}'"], false),
        (&["ssh", "host", "{}"], false),
        (&["su -c {}"], false),
        (&["echo {} | sh"], false),
        (&["echo \"rm '{}'\" | sh"], false),
        (&["python3", "-c", "print('{}')"], false),
    ];
    for (typed, refuses) in cases {
        for value in [&b"a b"[..], b"a*"] {
            assert_eq!(filled(typed, &[value]).is_err(), refuses, "{typed:?}");
        }
    }
}

#[test]
fn a_value_stays_one_word_behind_flock() {
    let cases: [&[&str]; 4] = [
        &["flock", "-s", "/", "-c", "printf %s, {}"],
        &["flock -s -w 9 / --command 'printf %s, {}'"],
        &["flock", "-s", "/", "sh", "-c", "printf %s, {}"],
        &["flock -s / python3 -c 'import sys; print(sys.argv[1], end=\",\")' {}"],
    ];
    for typed in cases {
        assert_eq!(printed(typed, &[b"a b;*"]), "a b;*,", "{typed:?}");
    }
}
