//! Finds the variables of this shell that a command reads, but that its tasks on a cluster would lack.
//!
//! There they would be empty, so `sort {} >{}$SUFFIX` would destroy its input.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use template::shell::{self, Quoting};
use terminal::failure::Failure;

use crate::mirror::code::Code;

/// They describe a machine or an account, so a task means those of its worker.
const OF_WORKER: &str = "_ CONDA_PREFIX CUDA_DEVICE_ORDER CUDA_VISIBLE_DEVICES DISPLAY HOME HOSTNAME LANG \
    LOGNAME OLDPWD PATH PWD ROCR_VISIBLE_DEVICES SHELL SHLVL TERM TMPDIR USER VIRTUAL_ENV";
const PREFIXES_OF_WORKER: [&str; 4] = ["PARALLEL_", "REMUDA_", "SSH_", "XDG_"];

/// The texts before the name of a variable that a shell reads.
const SHELL_MARKS: [&str; 5] = ["$", "${", "${#", "${!", "$("];

/// The words that may precede `NAME=VALUE` in a command.
const BEFORE_ASSIGNMENT: [&str; 8] =
    ["declare", "do", "else", "env", "export", "local", "readonly", "then"];

/// The programs in whose code `$name` is no variable of the environment.
const WITH_OWN_VARIABLES: [&str; 7] = ["R", "Rscript", "awk", "gawk", "mawk", "perl", "php"];

/// The most bytes between a word such as `getenv` and the name.
const ENV_DISTANCE: usize = 14;

pub(crate) struct UnsentVariables(BTreeSet<String>);

impl UnsentVariables {
    pub(crate) fn beside(sent: &[(String, OsString)], secrets: &[String]) -> UnsentVariables {
        let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let mut names = BTreeSet::from_iter(set.filter_map(|(name, _)| name.into_string().ok()));
        names.retain(|name| {
            !OF_WORKER.split_whitespace().any(|own| own == name)
                && !PREFIXES_OF_WORKER.iter().any(|prefix| name.starts_with(prefix))
                && !sent.iter().any(|(sent, _)| sent == name)
                && !secrets.contains(name)
        });
        UnsentVariables(names)
    }

    /// Fails if some of them are read. The code must be in the order in which it runs.
    pub(crate) fn refuse_in(&self, all: &[&Code]) -> Result<(), Failure> {
        let read = self.read_by(all);
        let Some((first, code)) = read.first_key_value() else { return Ok(()) };
        let with =
            |flag: &str| String::from_iter(read.keys().map(|name| format!(" {flag} {name}")));
        let text = format!(
            "{} reads ${first}; on a cluster, tasks get your variables only with{}",
            code.subject(),
            with("--env")
        );
        Err(Failure::usage(text).hint(format!(
            "the job keeps such a value, unlike one of --secret; if tasks need none, \
             begin with `env{}`",
            with("-u")
        )))
    }

    /// Returns the first reader of each.
    fn read_by<'a>(&self, all: &[&'a Code]) -> BTreeMap<&str, &'a Code> {
        let mut read = BTreeMap::new();
        // Each with the indentation of its block, at whose end it may be as before.
        let mut assigned = BTreeMap::<&str, usize>::new();
        for &code in all {
            let mut previous = "";
            for line in code.lines() {
                let indentation = line.len() - line.trim_start().len();
                assigned.retain(|_, block| line.trim().is_empty() || *block <= indentation);
                // The arguments of a call may stand on a line of their own.
                let call = if previous.ends_with('(') { previous } else { "" };
                previous = line;
                let line = format!("{call}{}", line.trim_start());
                let mut block = indentation;
                let mut start = 0;
                for command in line.split_inclusive([';', '&', '|']) {
                    for (name, place) in self.places_in(command.trim_end_matches([';', '&', '|'])) {
                        let is_of_shell = code.is_of_shell
                            && !ends_in_other_language(&line[..start + place.before.len()]);
                        if place.is_read(name, is_of_shell) && !assigned.contains_key(name) {
                            read.entry(name).or_insert(code);
                        } else if place.is_assignment(name, code) {
                            assigned.entry(name).or_insert(block);
                        }
                    }
                    start += command.len();
                    if begins_branch(command) {
                        block = usize::MAX;
                    } else if ["fi", "esac", "}"].contains(&command.trim_matches([' ', ';'])) {
                        assigned.retain(|_, block| *block <= indentation);
                    }
                }
            }
            assigned.retain(|_, block| *block == 0);
        }
        read
    }

    fn places_in<'a>(&self, command: &'a str) -> impl Iterator<Item = (&str, Place<'a>)> {
        let mut start = 0;
        command.split_inclusive(|letter| !is_of_name(letter)).filter_map(move |piece| {
            let (before, rest) = command.split_at(start);
            start += piece.len();
            let name = self.0.get(piece.trim_end_matches(|letter| !is_of_name(letter)))?;
            Some((name.as_str(), Place { before, after: &rest[name.len()..] }))
        })
    }
}

/// The text of a command around a name.
struct Place<'a> {
    before: &'a str,
    after: &'a str,
}

impl Place<'_> {
    fn is_read(&self, name: &str, is_of_shell: bool) -> bool {
        let Place { before, after } = self;
        // As in `PYTHONPATH=lib:$PYTHONPATH`, a script extends whatever its machine has.
        let is_search_path = (name.ends_with("PATH") || before.contains(&format!("{name}=")))
            && (before.trim_end_matches(['$', '{']).ends_with(':')
                || after.trim_start_matches('}').starts_with(':')
                    && ![":-", ":=", ":?"].iter().any(|it| after.starts_with(it)));
        let is_text = before.ends_with("\\$")
            || before.trim_start().starts_with("echo ")
                && shell::Place::after(before.as_bytes()).is(Quoting::Single);
        let is_in_arithmetic = before.matches("((").count() > before.matches("))").count();
        let is_by_shell = SHELL_MARKS.iter().any(|mark| before.ends_with(mark))
            || is_in_arithmetic && !after.starts_with('=')
            || before.ends_with("printenv ");
        is_of_shell && is_by_shell && !is_search_path && !is_text
            || after.trim_start_matches(['"', '\'']).starts_with(" in os.environ")
            || self.is_in_environment() && !self.is_set_there()
    }

    /// Returns true behind texts such as `os.environ["`, `getenv('`, `$ENV{` and `process.env.`.
    fn is_in_environment(&self) -> bool {
        let start = self.before.len().saturating_sub(ENV_DISTANCE);
        let near = &self.before.as_bytes()[start..];
        near.windows(3).any(|word| word.eq_ignore_ascii_case(b"env"))
            && ["(\"", "('", "[\"", "['", "{", "{\"", "{'", "env."]
                .iter()
                .any(|it| self.before.ends_with(it))
    }

    fn is_set_there(&self) -> bool {
        let rest = self.after.trim_start_matches(['"', '\'', ']', '}', ' ']);
        rest.starts_with('=') && !rest.starts_with("==")
            || self.before.trim_end_matches(['"', '\'']).ends_with(".pop(")
    }

    fn is_assignment(&self, name: &str, code: &Code) -> bool {
        let is_quoted = ["=\"", "=$(", "=`"].iter().any(|start| self.after.starts_with(start));
        let value =
            if is_quoted { self.after } else { self.after.split(' ').next().unwrap_or(self.after) };
        // In `SEED=${SEED:-1}`, the old value counts.
        let has_itself = value.split(|letter| !is_of_name(letter)).any(|word| word == name);
        let words = Vec::from_iter(self.before.split_whitespace());
        let is_at_start = words.iter().all(|word| {
            word.contains('=') || word.starts_with('-') || BEFORE_ASSIGNMENT.contains(word)
        });
        let is_by_shell = self.after.starts_with('=') && is_at_start && !has_itself
            || words.iter().any(|word| ["read", "unset"].contains(word))
            || self.before.ends_with("for ");
        is_by_shell && (code.is_of_shell || code.path.is_none()) || self.is_in_environment()
    }
}

/// Returns true inside code such as `perl -e '…'`, whose dollar signs no shell reads.
fn ends_in_other_language(text: &str) -> bool {
    let place = shell::Place::after(text.as_bytes());
    place.layers == [Quoting::Single]
        && place.interpreter.is_some_and(|name| WITH_OWN_VARIABLES.contains(&name.as_str()))
}

/// Returns true if the rest of the line after a command may not run.
fn begins_branch(command: &str) -> bool {
    let first = command.split_whitespace().next().unwrap_or_default();
    ["if", "elif", "[", "[[", "test", "case"].contains(&first) || first.ends_with("()")
}

fn is_of_name(letter: char) -> bool {
    u8::try_from(letter).is_ok_and(shell::is_of_name)
}

#[test]
fn only_a_read_of_the_users_value_counts() {
    let variables = UnsentVariables(["SEED", "LIB_PATH"].map(String::from).into());
    for (text, is_of_shell, is_read) in [
        ("sort {} >{}$SEED", true, true),
        ("echo \"${SEED}é\"", true, true),
        ("SEED=${SEED:-1}; echo $SEED", true, true),
        ("SEED=\"a $SEED\"", true, true),
        ("[ -z \"$SEED\" ] && SEED=1", true, true),
        ("echo $((SEED + 1))", true, true),
        ("awk 'BEGIN { print ENVIRON[\"SEED\"] }'", true, true),
        ("cat $LIB_PATH/a", true, true),
        ("cat ${LIB_PATH:-a}", true, true),
        ("SEED = int(os.environ.get('SEED', 1))", false, true),
        ("if os.environ['SEED'] == '1':", false, true),
        ("seed <- Sys.getenv(\"SEED\")", false, true),
        ("print $ENV{SEED}, process.env.OTHER", false, true),
        ("x = os.environ.get(\n    'SEED', 0)", false, true),
        ("if 'SEED' in os.environ:", false, true),
        ("echo \"usage: SEED=1 work\"; echo $SEED", true, true),
        ("if [ -n \"$2\" ]; then SEED=$2; fi\necho $SEED", true, true),
        ("if [ -n \"$2\" ]; then SEED=$2; fi; echo $SEED", true, true),
        ("f() {\n  local SEED=1\n}\necho $SEED", true, true),
        ("f() {\n  local SEED=1\n\n  echo $SEED\n}", true, false),
        ("echo 'set $SEED first' \\$SEED # $SEED", true, false),
        ("perl -ne '$SEED++; print $SEED' a", true, false),
        ("perl -e 'print 1; print $ENV{SEED}'", true, true),
        ("perl -e \"print $SEED\"", true, true),
        ("unset SEED; echo $SEED", true, false),
        ("export SEED=lib:$SEED", true, false),
        ("os.environ.pop('SEED', None)", false, false),
        ("SEED={} sh -c 'echo $SEED'", true, false),
        ("export SEED=1; echo $SEED", true, false),
        ("for SEED in 1 2; do echo $SEED; done", true, false),
        ("while read -r SEED; do echo $SEED; done", true, false),
        ("echo SEED $SEEDS $MY_SEED\n# $SEED", true, false),
        ("export LIB_PATH=lib:$LIB_PATH; LIB_PATH=${LIB_PATH}:lib", true, false),
        ("my $SEED = 1; print('SEED')", false, false),
        ("os.environ['SEED'] = '1'\nos.getenv('SEED')", false, false),
    ] {
        let code = Code { path: Some("script".into()), text: text.to_owned(), is_of_shell };
        assert_eq!(!variables.read_by(&[&code]).is_empty(), is_read, "{text}");
    }
}
