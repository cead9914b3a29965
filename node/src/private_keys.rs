//! Recognises the private keys of other programs, so that no folder takes them along unasked.

use std::io::{self, Read};
use std::path::Path;

use memchr::memmem;

const KEY_FOLDERS: [&str; 4] = [".ssh", ".gnupg", ".aws", ".kube"];

/// The first line of a key in PEM form is `-----BEGIN`, perhaps a kind, and these words.
const BEGINNING: &[u8] = b"-----BEGIN ";
const WORDS: &[u8] = b"PRIVATE KEY";
const KIND_BYTES: usize = 16;

/// The body follows within this distance, behind any headers, quotes and indentation.
const GAP_BYTES: usize = 300;

/// The lines of a body have 64 characters or more. Code that only names the first line has no such word.
const BODY_BYTES: usize = 48;

const KEY_BYTES: usize = BEGINNING.len() + KIND_BYTES + WORDS.len() + GAP_BYTES + BODY_BYTES;
const PIECE_BYTES: u64 = 256 << 10;

/// Returns true for a folder in which other programs keep their keys.
#[must_use]
pub fn is_key_folder(path: &Path) -> bool {
    KEY_FOLDERS.iter().any(|name| path.ends_with(name))
}

/// Returns true if a text has a private key anywhere. The search ends with the first piece that is no text.
///
/// # Errors
/// Those of reading.
pub fn has_private_key(mut file: impl Read) -> io::Result<bool> {
    let mut text = Vec::new();
    while file.by_ref().take(PIECE_BYTES).read_to_end(&mut text)? > 0 {
        if memmem::find_iter(&text, BEGINNING).any(|start| begins_with_key(&text[start..])) {
            return Ok(true);
        }
        if memchr::memchr(0, &text).is_some() {
            break;
        }
        // A key may begin in this piece and go on in the next.
        text.drain(..text.len().saturating_sub(KEY_BYTES));
    }
    Ok(false)
}

fn begins_with_key(text: &[u8]) -> bool {
    let text = &text[BEGINNING.len()..text.len().min(KEY_BYTES)];
    let Some(start) = memmem::find(text, WORDS).filter(|start| *start <= KIND_BYTES) else {
        return false;
    };
    // JSON may write a backslash before each slash.
    let is_of_body = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/\\".contains(byte);
    text[start..].split(|byte| !is_of_body(byte)).any(|word| word.len() >= BODY_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_with_its_body_anywhere_in_a_text() {
        let body = "Ab3+".repeat(16);
        let first = |kind: &str| format!("-----BEGIN {kind}-----");
        let key = format!("{}\n{body}\n", first("PRIVATE KEY"));
        let behind = |length: usize| "a,b\n".repeat(length / 4) + &key;
        for (text, is_key) in [
            (key.clone(), true),
            (format!("tls:\n  key: |\n    {}", key.replace('\n', "\n    ")), true),
            (format!("{{\"privateKey\": \"{}\"}}", key.replace('\n', "\\n")), true),
            (format!("\u{feff}{}", key.replace('\n', "\r\n")), true),
            (format!("{}\nProc-Type: 4,ENCRYPTED\n\n{body}", first("RSA PRIVATE KEY")), true),
            (format!("{}\n\n{body}", first("PGP PRIVATE KEY BLOCK")), true),
            (behind(PIECE_BYTES as usize - 20), true),
            (behind(3 * PIECE_BYTES as usize), true),
            (format!("if line == \"{}\": refuse(line)", first("PRIVATE KEY")), false),
            (format!("{}\n{body}\n", first("CERTIFICATE")), false),
            (String::new(), false),
        ] {
            assert_eq!(has_private_key(text.as_bytes()).unwrap(), is_key, "{text:.80}");
        }
    }
}
