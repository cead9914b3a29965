//! Reads user-supplied text files as Windows, spreadsheets and editors save them.
//!
//! A byte order mark says the encoding, and the style of line ending is ignored. Other text that is not UTF-8 is
//! rejected, with a command that converts it.

use std::io::Read;

use encoding_rs_io::DecodeReaderBytesBuilder;

/// The byte order mark of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The reason why bytes are not usable as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotText {
    /// A wide encoding, with its `iconv` name.
    Wide(&'static str),
    /// A known binary format, described by a phrase that follows "is".
    Binary(&'static str),
    /// The line with this number, starting at 1, is not UTF-8.
    NotUtf8(usize),
}

impl NotText {
    /// Returns an error message about the file `name`.
    #[must_use]
    pub fn sentence(self, name: &str) -> String {
        match self {
            NotText::Wide(encoding) => format!("{name} is saved as {encoding}, not as UTF-8"),
            NotText::Binary(kind) => format!("{name} is {kind}, not plain text"),
            NotText::NotUtf8(line) => {
                format!("line {line} of {name} is not UTF-8: it has another encoding")
            }
        }
    }

    /// Returns advice on fixing the file `name`.
    #[must_use]
    pub fn hint(self, name: &str) -> String {
        let convert = |from| {
            format!(
                "save it as UTF-8, or convert it: iconv -f {from} -t UTF-8 {0} >{0}.txt",
                quoted(name)
            )
        };
        match self {
            NotText::Wide(encoding) => convert(encoding),
            NotText::NotUtf8(_) => convert("WINDOWS-1252"),
            NotText::Binary(_) => "unpack it, or save it as text or as \"CSV UTF-8\"".to_owned(),
        }
    }
}

/// Quotes a word for a shell if necessary.
#[must_use]
pub fn quoted(word: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "_-./:=@+,%".contains(it);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Reads a text in the encoding that its byte order mark names, and drops the mark. Other bytes pass as they are.
pub fn decoding(reader: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(reader)
}

/// Works like [`decoding`].
#[must_use]
pub fn to_utf8(bytes: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes.len());
    decoding(bytes).read_to_end(&mut text).expect("memory can be read");
    text
}

/// Recognises wide encodings and binary formats by the first bytes of a file.
pub fn check_start(bytes: &[u8]) -> Result<(), NotText> {
    const STARTS: [(&[u8], NotText); 10] = [
        (b"\xff\xfe\0\0", NotText::Wide("UTF-32")),
        (b"\0\0\xfe\xff", NotText::Wide("UTF-32")),
        (b"\xff\xfe", NotText::Wide("UTF-16")),
        (b"\xfe\xff", NotText::Wide("UTF-16")),
        (b"PK\x03\x04", NotText::Binary("a spreadsheet or a ZIP archive")),
        (b"\xd0\xcf\x11\xe0", NotText::Binary("an old Excel or Word file")),
        (b"\x1f\x8b", NotText::Binary("compressed with gzip")),
        (b"\x28\xb5\x2f\xfd", NotText::Binary("compressed with zstd")),
        (b"\xfd7zXZ\0", NotText::Binary("compressed with xz")),
        (b"{\\rtf1", NotText::Binary("an RTF document")),
    ];
    if let Some((_, found)) = STARTS.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err(*found);
    }
    // Without a byte order mark, a wide line ending distinguishes UTF-16 from NUL-separated names.
    let units = bytes[..bytes.len().min(1 << 16)].as_chunks::<2>().0;
    for (high, encoding) in [(1, "UTF-16LE"), (0, "UTF-16BE")] {
        let zeros = |at: usize| units.iter().filter(|unit| unit[at] == 0).count();
        let has_line_end =
            units.iter().any(|unit| unit[high] == 0 && b"\r\n".contains(&unit[1 - high]));
        let is_all_wide = units.len() > 16 && zeros(high) == units.len();
        if (has_line_end || is_all_wide) && zeros(high) > 1 + 4 * zeros(1 - high) {
            return Err(NotText::Wide(encoding));
        }
    }
    Ok(())
}

/// Splits text into lines, skipping any byte order mark. A line ends with LF or CR LF, or with CR
/// if the text has no LF before its last byte.
pub fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    let body = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let (bytes, end) = if body.contains(&b'\n') || !body.contains(&b'\r') {
        (bytes, b'\n')
    } else {
        (body, b'\r')
    };
    bytes.split_inclusive(move |it| *it == end).map(|line| {
        let length = line.iter().rposition(|it| !b"\r\n".contains(it)).map_or(0, |at| at + 1);
        &line[..length]
    })
}

/// Decodes a configuration text as UTF-8 and ends each line with LF.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let bytes = &to_utf8(bytes);
    check_start(bytes)?;
    let line = |(at, line)| {
        Ok(str::from_utf8(line).map_err(|_| NotText::NotUtf8(at + 1))?.to_owned() + "\n")
    };
    lines(bytes).enumerate().map(line).collect()
}

/// Reads a configuration file; see [`decode`].
///
/// # Errors
/// Any OS error, or an error that names the encoding and how to convert it.
pub fn read(path: &std::path::Path) -> std::io::Result<String> {
    const LONGEST: u64 = 16 << 20;
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(LONGEST + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > LONGEST {
        return Err(std::io::Error::other("it has more than 16 MiB"));
    }
    let name = path.display().to_string();
    decode(&bytes).map_err(|it| {
        std::io::Error::other(format!("{}; {}", it.sentence("the file"), it.hint(&name)))
    })
}

/// Returns a hint if `line` has a character that word processors substitute for a quote, dash or
/// space.
#[must_use]
pub fn look_alike(line: &str) -> Option<String> {
    line.chars().find_map(|it| match it {
        '“' | '”' | '„' | '«' | '»' => {
            Some(format!("{it} is a typographic quote: write \""))
        }
        '‘' | '’' | '‚' => Some(format!("{it} is a typographic quote: write '")),
        '–' | '—' | '−' | '‑' => Some(format!("{it} is a typographic dash: write - or --")),
        '\u{a0}' | '\u{202f}' | '\u{2007}' | '\u{3000}' => {
            Some("the line has a no-break space: write a plain space".to_owned())
        }
        '\u{200b}' | '\u{feff}' => {
            Some("the line has an invisible character: type it again".to_owned())
        }
        _ => None,
    })
}

/// Returns the line number (from 1) of a syntax error at byte `offset`, and the parser's message
/// with a likely cause added.
#[must_use]
pub fn explain_syntax(text: &str, offset: usize, message: &str) -> (usize, String) {
    let before =
        text.as_bytes().get(..offset).unwrap_or_default().iter().filter(|it| **it == b'\n').count();
    let message = match text.lines().nth(before).and_then(look_alike) {
        Some(cause) => format!("{message} ({cause})"),
        None => message.to_owned(),
    };
    (before + 1, message)
}

/// Parses TOML.
///
/// # Errors
/// The line and its fault. The error does not quote the line, which may hold a secret.
pub fn parse_toml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let (line, why) = explain_syntax(text, offset, error.message());
        format!("line {line}: {why}")
    })
}

/// Formats bytes with two hexadecimal digits each.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Joins the first few names in alphabetical order, each once, and counts the others.
#[must_use]
pub fn first_few(mut names: Vec<String>) -> String {
    const SHOWN: usize = 3;
    names.sort();
    names.dedup();
    match names.len().saturating_sub(SHOWN) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..SHOWN].join(", ")),
    }
}

/// Returns true if a text begins with a scheme and `://`.
#[must_use]
pub fn is_url(text: &[u8]) -> bool {
    let is_of_scheme = |it: &&u8| it.is_ascii_alphanumeric() || b"+-".contains(it);
    let length = text.iter().take_while(is_of_scheme).count();
    length > 0 && text[length..].starts_with(b"://")
}

/// Removes `.` and empty components from a path, so `./x` and `x/` become `x`. An absolute path
/// stays absolute.
#[must_use]
pub fn tidy_path(path: &[u8]) -> Vec<u8> {
    let parts = path.split(|it| *it == b'/').filter(|part| !matches!(*part, b"" | b"."));
    let root = path.starts_with(b"/").then_some(&b""[..]);
    root.into_iter().chain(parts).collect::<Vec<_>>().join(&b'/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_line_end_gives_the_same_lines() {
        for text in [
            "a\n\nb",
            "a\n\nb\n",
            "\u{feff}a\r\n\r\nb\r\n",
            "a\r\rb\r",
            "a\r\rb\n",
            "a\r\r\n\r\r\nb\r",
        ] {
            assert_eq!(decode(text.as_bytes()).unwrap(), "a\n\nb\n", "{text:?}");
        }
    }

    #[test]
    fn utf16_is_distinguished_from_nul_separated_names() {
        let wide = |text: &str, bytes: fn(u16) -> [u8; 2]| {
            text.encode_utf16().flat_map(bytes).collect::<Vec<_>>()
        };
        for text in ["a\r\nb\r\n", "試料\n試験\n", "a single long line without an end"] {
            assert_eq!(check_start(&wide(text, u16::to_le_bytes)), Err(NotText::Wide("UTF-16LE")));
            assert_eq!(check_start(&wide(text, u16::to_be_bytes)), Err(NotText::Wide("UTF-16BE")));
        }
        for names in ["a\nb\0", "a\0b\0c\0", "ab\n\0", "./a\0./b\nc\0./d\0"] {
            assert_eq!(check_start(names.as_bytes()), Ok(()), "{names:?}");
        }
        assert_eq!(decode(b"a\n\xe9\n"), Err(NotText::NotUtf8(2)));
    }
}
