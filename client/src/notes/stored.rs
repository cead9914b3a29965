//! Writes and reads a notice as a worker appends it to a task's standard error: `TEXT [CODE]`.

use std::borrow::Cow;

use proto::segment::CHANGED_PROGRAM;
use proto::segment::{NOTICE_PREFIX, Output, OutputContent};
use proto::status::OutputKind;

use super::catalogue::Code;

#[must_use]
pub fn write_notice(code: Code, text: &str) -> String {
    match code {
        // Clients of 0.5.0 and stored results have exactly this line.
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

/// Returns the notices at the end of a standard error, the last one first.
pub(crate) fn last_notices(stderr: &[u8]) -> impl Iterator<Item = Cow<'_, str>> {
    let lines = stderr.trim_ascii_end().rsplit(|byte| *byte == b'\n');
    lines.map_while(|line| line.strip_prefix(NOTICE_PREFIX.as_bytes())).map(String::from_utf8_lossy)
}

/// Removes the notice of dropped files from a task's short standard error. Working scripts of earlier
/// releases get that notice, and may read all files of a job.
pub(crate) fn hide_dropped_files(outputs: &mut Vec<Output>) {
    let is_notice = |line: &[u8]| {
        line.trim_ascii_end()
            .strip_prefix(NOTICE_PREFIX.as_bytes())
            .is_some_and(|text| read_notice(&String::from_utf8_lossy(text)).0 == Code::DroppedFiles)
    };
    outputs.retain_mut(|output| {
        let Output { kind: OutputKind::Stderr, content: OutputContent::Packed(text), .. } = output
        else {
            return true;
        };
        let last = text.split_inclusive(|byte| *byte == b'\n').next_back();
        let Some(notice) = last.filter(|line| is_notice(line)) else { return true };
        text.truncate(text.len() - notice.len());
        !text.is_empty()
    });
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
