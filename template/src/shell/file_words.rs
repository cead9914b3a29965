//! Finds the words of a command that may name files, as its shells read them.

use super::{DEPTH, FileWords, Reader, Scanner, WILDCARDS, Words, reader_after};

impl Scanner<'_> {
    /// Takes the open word, if there is one. The byte `ending` stands between it and the rest.
    pub(super) fn take_file_word(&mut self, words: &Words, ending: u8) {
        let Some(found) = &mut self.file_words else { return };
        if let Some(word) = &words.open {
            found.classify(word, words, self.is_in_case);
            found.add_argument(&words.whole, word);
            match (&words.whole[..], &word[..]) {
                ([.., keyword, _], b"in") if keyword == b"case" => self.is_in_case = true,
                (_, b"esac") => self.is_in_case = false,
                _ => {}
            }
        }
        match (ending, self.rest.first()) {
            (b')', _) => self.is_in_case = false,
            (b';', Some(b';' | b'&')) => self.is_in_case = true,
            _ => {}
        }
    }
}

impl FileWords {
    /// Reads the texts that a command gives to shells.
    pub fn of(command: &[Vec<u8>]) -> FileWords {
        let mut found = FileWords::default();
        for (position, word) in command.iter().enumerate() {
            found.add_argument(&command[..position], word);
        }
        found
    }

    fn classify(&mut self, word: &[u8], words: &Words, is_in_case: bool) {
        // The commands `[` and `[[` match nothing, nor does `list[$i]=a`.
        let is_wildcard = |at: &usize| {
            let behind_bracket = word[*at..].split(|byte| *byte == b']').nth(1);
            word[*at] != b'[' || behind_bracket.is_some_and(|rest| !rest.starts_with(b"="))
        };
        let is_operator = |it: &Vec<u8>| matches!(&it[..], b"=" | b"==" | b"!=" | b"=~");
        if !words.wildcards.iter().any(is_wildcard) {
            self.literals.push(word.to_vec());
        } else if is_in_case || words.whole.last().is_some_and(is_operator) {
            self.comparisons.push(word.to_vec());
        } else {
            // A quoted wildcard stands for itself, which a `?` also matches.
            let is_quoted = |at, byte| WILDCARDS.contains(byte) && !words.wildcards.contains(&at);
            let spell = |(at, byte)| if is_quoted(at, byte) { b'?' } else { *byte };
            self.patterns.push(word.iter().enumerate().map(spell).collect());
        }
    }

    /// Takes what the scanner has skipped of `${…}` or of arithmetic.
    pub(super) fn add_expansion(&mut self, text: &[u8]) {
        if let Some(start) = text.windows(2).position(|pair| pair == b"$(") {
            self.add_text(&text[start..]);
        }
    }

    fn add_argument(&mut self, before: &[Vec<u8>], word: &[u8]) {
        // This spares the thousands of arguments of a long command the search for their reader.
        let may_be_code = before.last().is_some_and(|it| is_bare_flag(it) || it == b"eval");
        let is_of_shell = |reader| match reader {
            Reader::Shell => true,
            Reader::Other(name) => name == "eval",
        };
        if may_be_code && reader_after(before).is_some_and(is_of_shell) {
            self.add_text(word);
        }
    }

    pub(super) fn add_text(&mut self, text: &[u8]) {
        if self.depth >= DEPTH {
            return;
        }
        self.depth += 1;
        // The blank ends the last word.
        let text = [text, b" "].concat();
        let mut scanner = Scanner { file_words: Some(std::mem::take(self)), ..Scanner::of(&text) };
        // The words before a place that the scanner does not understand still count.
        let _ = scanner.commands(false);
        *self = scanner.file_words.unwrap_or_default();
        self.depth -= 1;
    }
}

/// Returns true for a word such as `-c` or `--`, which has no value attached.
fn is_bare_flag(word: &[u8]) -> bool {
    word.starts_with(b"-") && word.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'-')
}

#[cfg(test)]
mod tests {
    use crate::shell::{FileWords, Place, Quoting, check_depth};

    fn file_words(text: &str) -> FileWords {
        FileWords::of(&["bash", "-c", text].map(Vec::from))
    }

    fn patterns(text: &str) -> String {
        String::from_utf8(file_words(text).patterns.join(&b' ')).unwrap()
    }

    #[test]
    fn a_pattern_that_is_compared_with_a_text_names_no_file() {
        for text in [
            "case $f in a*) ls x*;; b*|c* ) :;; esac; ls y*",
            "case \"$f\" in\n (a*) ls x*;&\n b* | c*) :\n esac\n ls y*",
            "[[ $f == a* && $f != b* || $f = c* ]] && ls x* y*",
        ] {
            assert_eq!(patterns(text), "x* y*", "{text}");
            assert_eq!(file_words(text).comparisons.join(&b' '), b"a* b* c*", "{text}");
        }
    }

    #[test]
    fn each_word_with_an_unquoted_wildcard_is_a_pattern() {
        for (text, wanted) in [
            ("ls ${f%_1.fq}_*.fq", "$x_*.fq"),
            ("ls ${f%$end}? *${end}", "$x? *$x"),
            ("echo \"$s\"_[12].fq $s-[12]; ls $f?", "$s_[12].fq $s-[12] $f?"),
            ("cat <\"$d\"/*|wc", "$d/*"),
            ("ls $(dirname a)/*$end `dirname a`/?.fq", "$x/*$end $x/?.fq"),
            ("echo $(ls ${f}*) \"`ls a*`\"", "$x* a*"),
            ("ls {../a,../b}/*", "{../a,../b}/*"),
            ("ls '../a b[1]'*", "../a b?1]*"),
            ("sh -c \"ls ${d}/*\"; eval 'ls $e/*'", "$x/* $e/*"),
            ("cd a; cat *.fq", "*.fq"),
            ("echo $(( $(cat $s* | wc -l) )) ${a:-$(ls $t*)}", "$s* $t*"),
        ] {
            assert_eq!(patterns(text), wanted, "{text}");
        }
    }

    #[test]
    fn no_nesting_overflows_the_stack() {
        for (opening, closing) in [("$(", ")"), ("\"$(", ")\""), ("${a:-$(", ")}"), ("( ", ")")] {
            let nested =
                |depth| [opening.repeat(depth), "a*".into(), closing.repeat(depth)].concat();
            assert_eq!(patterns(&nested(20)), "a*");
            assert!(check_depth(nested(20).as_bytes()).is_ok());
            assert_eq!(patterns(&nested(10_000)), "");
            assert!(check_depth(nested(10_000).as_bytes()).is_err());
            assert!(Place::after(opening.repeat(10_000).as_bytes()).is(Quoting::Unknown));
        }
    }

    #[test]
    fn the_same_signs_in_variables_and_other_languages_are_none() {
        for text in [
            "echo ${f##*/} ${f%/*} ${f/_*/x} ${list[0]} \"$*\" $* $? $((2*$a)) \"$f*\" # $f*",
            "[ -e $f ] && [[ -e $f ]] && list[$i]=a",
            "awk '{print $1*$2, ($3+1)*2}'",
            "perl -lane 'print $F[0]'",
            "grep -E '(a|b)?c'",
            "python -c 'print(input().split()[0])'",
        ] {
            assert_eq!(patterns(text), "", "{text}");
        }
    }
}
