//! Writes and reads a notice as a worker stores it: `TEXT [CODE]`.

use std::borrow::Cow;

use proto::segment::CHANGED_PROGRAM;
use proto::segment::{NOTICE_PREFIX, Output, OutputContent};

use super::Notes;
use super::catalogue::Code;

#[must_use]
pub fn write_notice(code: Code, text: &str) -> String {
    match code {
        // Stored results have exactly this line.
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

/// Returns the notices that a worker up to 0.5.0 has put at the end of a standard error, the last one first.
pub(crate) fn last_notices(stderr: &[u8]) -> impl Iterator<Item = Cow<'_, str>> {
    let lines = stderr.trim_ascii_end().rsplit(|byte| *byte == b'\n');
    lines.map_while(|line| line.strip_prefix(NOTICE_PREFIX.as_bytes())).map(String::from_utf8_lossy)
}

/// Returns the notices that are stored beside a task's outputs.
pub(crate) fn notices_among(outputs: &[Output]) -> Notes {
    let mut notes = Notes::default();
    if let Some(OutputContent::Packed(lines)) =
        outputs.iter().find(|output| output.is_notices()).map(|output| &output.content)
    {
        for line in String::from_utf8_lossy(lines).lines() {
            let (code, text) = read_notice(line);
            notes.push(code, [text.to_owned()]);
        }
    }
    notes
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
