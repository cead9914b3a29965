//! Makes the text of users and tasks safe to show in a terminal or on a page.

use client::Client;
use proto::segment::{Output, OutputContent};

use crate::error::Result;

/// Returns the text that a terminal would show for these bytes, without colours.
///
/// Bytes that are not UTF-8 become `�`. Escape sequences, characters that reorder text, and control
/// characters other than tabs and line feeds are left out. Of a line that a progress bar has
/// overwritten, the last version stays.
#[must_use]
pub fn plain_text(bytes: &[u8]) -> String {
    let is_shown = |it: &char| match it {
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => false,
        _ => *it == '\t' || !it.is_control(),
    };
    let text = String::from_utf8_lossy(bytes);
    // Line by line, so that an unfinished sequence cannot hide the rest.
    let lines = text.split('\n').map(|line| {
        let line = anstream::adapter::strip_str(line).to_string();
        let last = line.rsplit('\r').find(|it| !it.is_empty()).unwrap_or_default();
        last.chars().filter(is_shown).collect::<String>()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns at most `limit` characters of a text as one plain line.
pub(super) fn short_line(bytes: &[u8], limit: usize) -> String {
    let line = plain_text(bytes).replace('\n', " ");
    match line.char_indices().nth(limit) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Reads the last `limit` bytes of an output. Returns them with their offset.
pub(super) fn tail(client: &Client, output: &Output, limit: u64) -> Result<(u64, Vec<u8>)> {
    let offset = client::output_length(output).saturating_sub(limit);
    let bytes = match &output.content {
        OutputContent::Packed(bytes) => bytes[offset as usize..].to_vec(),
        OutputContent::File { file, length } => client.get_range(*file, offset..*length)?,
    };
    Ok((offset, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_text_stays() {
        for (bytes, text) in [
            (&b"\x1b[1;31mred\x1b[0m\tx\r\n"[..], "red\tx\n"),
            (b"10%\r50%\r100%\r\nnext", "100%\nnext"),
            (b"\x1b]0;title\x07a\x1b]8;;never ends\nb", "a\nb"),
            (b"\xff\x00\x08<b>", "\u{fffd}<b>"),
            ("a\u{202e}b\u{9b}c".as_bytes(), "abc"),
        ] {
            assert_eq!(plain_text(bytes), text);
        }
        assert_eq!(short_line("äö\nü".as_bytes(), 3), "äö …");
    }
}
