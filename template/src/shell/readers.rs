//! Knows the programs that take one of their words as code.

use super::{Place, Quoting, is_shell};

/// Those of them whose code is split into words at its blanks, by a shell that we do not know.
const SHELL_STARTERS: &str =
    "csh env eval fish nix-shell runuser sbatch script sg ssh su tcsh tmux trap watch";

/// A program that takes a word as code.
#[derive(Debug)]
pub enum Reader {
    Shell,
    Other(String),
}

impl Place {
    /// Returns the place in the code of a program that is no shell. `words` precede the word that begins with `open`.
    pub fn in_code_of(program: String, words: &[Vec<u8>], open: &[u8]) -> Place {
        let is_program = |word: &&Vec<u8>| word.ends_with(program.as_bytes());
        let arguments = words.iter().skip_while(|word| !is_program(word)).skip(1);
        let operand_count = arguments.filter(|word| !word.starts_with(b"-")).count();
        // These join their operands. The first of ssh is the host.
        let follows_code = match program.as_str() {
            "ssh" => operand_count > 1,
            "eval" | "watch" => operand_count > 0,
            _ => false,
        };
        let is_split = SHELL_STARTERS.split(' ').any(|name| name == program)
            && Place::after(open).is(Quoting::Bare);
        Place {
            layers: Vec::new(),
            interpreter: Some(program),
            is_split,
            begins_code: open.is_empty() && !follows_code,
        }
    }
}

/// Returns the program that reads a word as code. The code may be the value in `--option=code`, or in an
/// `alias.NAME=!code` that git gives to a shell.
pub fn reader_of(word: &[u8], before: &[Vec<u8>]) -> Option<Reader> {
    match word.iter().position(|byte| *byte == b'=').map(|end| word.split_at(end)) {
        Some((option, _)) if option.starts_with(b"--") => {
            reader_after(&[before, &[option.to_vec()]].concat())
        }
        Some((key, value)) if key.starts_with(b"alias.") && value.starts_with(b"=!") => {
            Some(Reader::Other("git".to_owned()))
        }
        _ => reader_after(before),
    }
}

/// Returns the program that reads the word after these as code.
pub fn reader_after(words: &[impl AsRef<[u8]>]) -> Option<Reader> {
    let words = Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word.as_ref())));
    let mut reader = None;
    for (position, word) in words.iter().enumerate() {
        let name = word
            .rsplit('/')
            .next()?
            .trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let rest = &words[position + 1..];
        let is_short = |word: &str| word.starts_with(['-', '+']) && !word.starts_with("--");
        let follows = |letters: &[char]| {
            rest.last().is_some_and(|flag| is_short(flag) && flag.ends_with(letters))
        };
        let has_option = |name: &str| rest.last().is_some_and(|flag| flag == name);
        // `with_value` are the flags that take the next word.
        let has_only_flags = |with_value: &[char]| {
            let mut pairs = words[position..].windows(2);
            !follows(with_value)
                && pairs.all(|pair| {
                    pair[1].starts_with(['-', '+'])
                        || is_short(&pair[0]) && pair[0].ends_with(with_value)
                })
        };
        let is_code = match name {
            _ if is_shell(name) => {
                has_only_flags(&['o', 'O'])
                    && rest.iter().any(|flag| is_short(flag) && flag.contains('c'))
            }
            "python" | "pypy" => follows(&['c']),
            "script" if word.starts_with("./") => false,
            // The flag follows the lock. A later one is that of the program which it starts.
            "flock" => {
                (follows(&['c']) || has_option("--command"))
                    && rest.iter().rev().skip(2).all(|word| is_flag_or_number(word))
            }
            "fish" | "csh" | "tcsh" | "su" | "runuser" | "script" | "psql" => {
                follows(&['c']) || has_option("--command")
            }
            "nix-shell" => has_option("--run") || has_option("--command"),
            "sbatch" => has_option("--wrap"),
            "split" => has_option("--filter"),
            "make" => has_option("--eval") || follows(&['E']),
            "rsync" => has_option("--rsh") || has_option("--rsync-path") || has_option("-e"),
            "tar" => ["-I", "--use-compress-program", "--to-command"].into_iter().any(has_option),
            "env" => follows(&['S']) && rest.iter().all(|word| is_short(word)),
            "perl" | "ruby" | "node" | "Rscript" | "R" | "julia" | "lua" | "mysql" | "gnuplot" => {
                follows(&['e', 'E'])
            }
            "php" => follows(&['r']),
            "awk" | "gawk" | "mawk" => has_only_flags(&['v', 'F']),
            "sed" => has_only_flags(&[]) && !follows(&['f']) || follows(&['e']),
            "jq" | "gojq" | "jaq" => precedes_filter(rest),
            "ssh" | "sqlite" => !rest.is_empty(),
            "eval" | "trap" | "sg" | "watch" | "tmux" => position == 0,
            _ => false,
        };
        match is_code {
            true if is_shell(name) || name == "flock" => reader = Some(Reader::Shell),
            true => return Some(Reader::Other(name.to_owned())),
            false => {}
        }
    }
    reader
}

/// Returns true if these arguments of jq are whole options, so that the next word is its filter.
fn precedes_filter(arguments: &[impl AsRef<str>]) -> bool {
    let Some((flag, rest)) = arguments.split_first() else { return true };
    let value_count = match flag.as_ref() {
        "--arg" | "--argjson" | "--slurpfile" | "--rawfile" => 2,
        "--indent" | "-L" => 1,
        "--from-file" => return false,
        flag if flag.starts_with("--") || flag.starts_with('-') && !flag.contains('f') => 0,
        _ => return false,
    };
    rest.get(value_count..).is_some_and(precedes_filter)
}

fn is_flag_or_number(word: &str) -> bool {
    word.starts_with('-') || word.parse::<f64>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_of_jq_is_code_and_its_arguments_are_not() {
        for (before, is_code) in [
            ("jq", true),
            ("jq -rn --arg s x", true),
            ("jq --arg s", false),
            ("jq -r .a", false),
            ("jq -rf", false),
        ] {
            let words = Vec::from_iter(before.split(' '));
            assert_eq!(reader_after(&words).is_some(), is_code, "{before}");
        }
    }
}
