//! Finds the patterns in a command whose matches only the task can know.

const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns true if a text has a word such as `${f%_1.fq}_[12].fq`, `"$d"/*` or `$(dirname a)/*$end`.
pub(crate) fn has_computed_pattern(text: &str) -> bool {
    // These two are variables, and match no files.
    let text = text.replace("$*", "$_").replace("$?", "$_");
    text.split_whitespace().any(|word| {
        let expansions = Vec::from_iter(word.split(['$', ')', '`']).skip(1));
        // A list in braces, as in `{../a,../b}/*`, has no sign before it.
        let last = expansions.last().copied().or(word.contains('}').then_some(word));
        let ends_with_pattern = last.is_some_and(|it| behind_braces(it).contains('*'));
        ends_with_pattern || expansions.iter().any(|it| name_part(it).contains(WILDCARDS))
    })
}

/// Leaves out the signs inside braces, as in `${f##*/}` and in awk's `{print $1*2}`.
fn behind_braces(expansion: &str) -> &str {
    match expansion.rsplit_once('}') {
        Some((_, behind)) => behind,
        None if expansion.starts_with('{') => "",
        None => expansion,
    }
}

/// Returns the text behind an expansion if it looks like a part of a file's name. That of Perl's `$F[0]`, or
/// of `(a|b)?` in a regular expression, does not.
fn name_part(expansion: &str) -> &str {
    let behind = behind_braces(expansion);
    if expansion.starts_with('{') {
        return behind;
    }
    behind.split_once(['/', '.']).map_or("", |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::has_computed_pattern;

    #[test]
    fn wildcards_behind_an_expansion_are_found() {
        for text in [
            "ls ${f%_1.fq}_*.fq",
            "ls ${f%_1.fq}_[12].fq",
            "ls ${f%1.fq}?.fq",
            "ls ${f%$end}*",
            "ls ${stem}_*${end}",
            "ls $f* x",
            "ls $f.ba[im]",
            "ls \"$d\"/*",
            "ls $(dirname a)/*$end",
            "ls `dirname a`/?.fq",
            "echo $(ls ${f}*)",
            "ls {../a,../b}/*",
        ] {
            assert!(has_computed_pattern(text), "{text}");
        }
    }

    #[test]
    fn the_same_signs_in_variables_and_other_languages_are_not() {
        for text in [
            "echo ${f##*/} ${f%/*} ${list[0]} \"$*\" $? *",
            "[ -e $f ] && echo $f",
            "awk '{print $1*$2, ($3+1)*2}'",
            "perl -lane 'print $F[0]'",
            "grep -E '(a|b)?c'",
            "python -c 'print(input().split()[0])'",
        ] {
            assert!(!has_computed_pattern(text), "{text}");
        }
    }
}
