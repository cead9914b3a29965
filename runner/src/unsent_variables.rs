//! Finds the variables of this shell that a command reads, but that its tasks on a cluster would lack.
//!
//! There they would be empty, so `sort {} >{}$SUFFIX` would destroy its input.

use std::collections::BTreeSet;
use std::ffi::OsString;

use node::shell;
use terminal::failure::Failure;

use crate::scripts::Code;

/// They describe a machine or an account, so a task means those of its worker.
const OF_WORKER: &str = "_ CONDA_PREFIX CUDA_DEVICE_ORDER CUDA_VISIBLE_DEVICES DISPLAY HOME HOSTNAME LANG \
    LOGNAME OLDPWD PATH PWD ROCR_VISIBLE_DEVICES SHELL SHLVL TERM TMPDIR USER VIRTUAL_ENV";
const PREFIXES_OF_WORKER: [&str; 3] = ["REMUDA_", "SSH_", "XDG_"];

/// The texts before the name of a variable that a shell reads.
const SHELL_MARKS: [&str; 5] = ["$", "${", "${#", "${!", "$("];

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
    pub(crate) fn refuse_in(&self, all: &[Code]) -> Result<(), Failure> {
        let names = Vec::from_iter(self.read_by(all));
        let Some(first) = names.first() else { return Ok(()) };
        let flags = Vec::from_iter(names.iter().map(|name| format!("--env {name}"))).join(" ");
        let text = format!(
            "the command reads ${}, which tasks on a cluster get only with {flags}",
            names.join(", $")
        );
        Err(Failure::usage(text).hint(format!(
            "the cluster's members can read such a value, unlike one of --secret; if tasks need none, \
             begin with `env -u {first}`"
        )))
    }

    fn read_by(&self, all: &[Code]) -> BTreeSet<&str> {
        let mut read = BTreeSet::new();
        let mut assigned = BTreeSet::new();
        for code in all {
            for command in code.lines().flat_map(|line| line.split([';', '&', '|'])) {
                for (name, place) in self.places_in(command) {
                    if place.is_read(name, code.is_of_shell) {
                        read.extend((!assigned.contains(name)).then_some(name));
                    } else if place.is_assignment(name) {
                        assigned.insert(name);
                    }
                }
            }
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
        let is_search_path = name.ends_with("PATH")
            && (before.trim_end_matches(['$', '{']).ends_with(':')
                || after.trim_start_matches('}').starts_with(':') && !after.starts_with(":-"));
        let is_in_arithmetic = before.matches("((").count() > before.matches("))").count();
        let is_by_shell = SHELL_MARKS.iter().any(|mark| before.ends_with(mark))
            || is_in_arithmetic && !after.starts_with('=')
            || before.ends_with("printenv ");
        is_of_shell && is_by_shell && !is_search_path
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
    }

    /// In `SEED=${SEED:-1}`, the old value counts.
    fn is_assignment(&self, name: &str) -> bool {
        let is_quoted = ["=\"", "=$(", "=`"].iter().any(|start| self.after.starts_with(start));
        let value = self.after.split(' ').next().filter(|_| !is_quoted).unwrap_or(self.after);
        let has_itself = value.split(|letter| !is_of_name(letter)).any(|word| word == name);
        self.after.starts_with('=') && !has_itself
            || self.is_in_environment()
            || self.before.split_whitespace().any(|word| word == "read")
            || self.before.ends_with("for ")
    }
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
        ("SEED={} sh -c 'echo $SEED'", true, false),
        ("export SEED=1; echo $SEED", true, false),
        ("for SEED in 1 2; do echo $SEED; done", true, false),
        ("while read -r SEED; do echo $SEED; done", true, false),
        ("echo SEED $SEEDS $MY_SEED\n# $SEED", true, false),
        ("export LIB_PATH=lib:$LIB_PATH; LIB_PATH=${LIB_PATH}:lib", true, false),
        ("my $SEED = 1; print('SEED')", false, false),
        ("os.environ['SEED'] = '1'\nos.getenv('SEED')", false, false),
    ] {
        let read = variables.read_by(&[Code { text: text.to_owned(), is_of_shell }]);
        assert_eq!(!read.is_empty(), is_read, "{text}");
    }
}
