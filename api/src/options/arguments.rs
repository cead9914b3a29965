//! The flags of the declared options.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use serde_json::Value;

use super::declarations::{DECLARATIONS, Declaration, Scope};
use super::kind::Kind;
use super::settings::{Limits, Settings};

fn argument(declared: &'static Declaration) -> Arg {
    let kind = declared.kind;
    let help = declared.help();
    // Clap takes only names that live as long as the program.
    static FLAGS: LazyLock<BTreeMap<&str, String>> =
        LazyLock::new(|| DECLARATIONS.iter().map(|it| (it.key, it.flag())).collect());
    let argument =
        Arg::new(declared.key).long(FLAGS[declared.key].as_str()).help_heading(declared.heading);
    let parse = move |word: &str| {
        kind.of_word(word).map_err(|why| match kind {
            Kind::Whole { .. } => format!("{why} (default: {})", declared.default),
            _ => why,
        })
    };
    if kind == Kind::Switch {
        return argument.help(help).action(ArgAction::SetTrue);
    }
    let argument = argument.value_name(kind.value_name()).value_parser(parse);
    match kind {
        _ if kind.is_repeatable() => {
            argument.help(help + " [repeatable]").action(ArgAction::Append)
        }
        Kind::Whole { least, .. } => argument.help(help).allow_negative_numbers(least < 0),
        _ => argument.help(help),
    }
}

fn read(matches: &ArgMatches, is_wanted: Filter) -> Settings {
    let mut settings = Settings::default();
    for it in DECLARATIONS.iter().filter(is_wanted) {
        if it.kind == Kind::Switch {
            settings.values.extend(matches.get_flag(it.key).then_some((it.key, true.into())));
            continue;
        }
        let mut names = BTreeSet::new();
        for value in matches.get_many::<Value>(it.key).into_iter().flatten() {
            let repeated = it.kind.names(value).into_iter().filter(|it| !names.insert(it.clone()));
            settings.repeated.extend(repeated.map(|name| (it.key, name)));
            settings.give(it.key, value.clone());
        }
    }
    settings
}

fn limits_of(settings: Settings) -> Limits {
    Limits { settings }
}

type Filter = fn(&&Declaration) -> bool;

macro_rules! has_flags {
    ($type:ty, $is_wanted:expr, $make:expr) => {
        #[doc(hidden)]
        impl Args for $type {
            fn augment_args(command: clap::Command) -> clap::Command {
                command.args(DECLARATIONS.iter().filter($is_wanted as Filter).map(argument))
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                Self::augment_args(command)
            }
        }

        #[doc(hidden)]
        impl FromArgMatches for $type {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                Ok($make(read(matches, $is_wanted)))
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                Self::from_arg_matches(matches).map(|new| *self = new)
            }
        }
    };
}

has_flags!(Settings, |_| true, std::convert::identity);
has_flags!(Limits, |it| it.scope == Scope::Limit, limits_of);
