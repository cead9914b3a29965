//! Writes and reads a notice as a worker appends it to a task's standard error: `TEXT [CODE]`.

use proto::segment::CHANGED_PROGRAM;

use super::catalogue::Code;

#[doc(hidden)]
#[must_use]
pub fn write_notice(code: Code, text: &str) -> String {
    match code {
        // Clients of 0.4.0 look for exactly this line before they reuse a job.
        Code::ChangedProgram => text.to_owned(),
        _ => format!("{text} [{}]", code.name()),
    }
}

pub(crate) fn read_notice(line: &str) -> (Code, &str) {
    if line == CHANGED_PROGRAM {
        return (Code::ChangedProgram, line);
    }
    if let Some((text, name)) = line.strip_suffix(']').and_then(|rest| rest.rsplit_once(" ["))
        && let Some(code) = Code::from_name(name)
    {
        return (code, text);
    }
    (Code::Other, line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_keeps_its_code_and_a_released_one_its_text() {
        let text = "nothing matches a [overlap]";
        assert_eq!(
            read_notice(&write_notice(Code::UnmatchedOutput, text)),
            (Code::UnmatchedOutput, text)
        );
        assert_eq!(write_notice(Code::ChangedProgram, CHANGED_PROGRAM), CHANGED_PROGRAM);
        assert_eq!(read_notice(CHANGED_PROGRAM), (Code::ChangedProgram, CHANGED_PROGRAM));
        assert_eq!(read_notice("nothing matches [ab]"), (Code::Other, "nothing matches [ab]"));
    }
}
