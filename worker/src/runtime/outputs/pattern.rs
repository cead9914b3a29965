//! Fills the placeholders in a pattern of `--output`.

use proto::description::PATH_BYTES;
use template::pattern::escape;
use template::substitute;

/// Puts a task's values into the text of a pattern, so that they match only themselves. The error
/// is a message for the user.
pub(crate) fn fill(text: &str, places: &[(String, Vec<u8>)]) -> Result<String, String> {
    let escaped: Vec<String> = places.iter().map(|(_, value)| escape(value)).collect();
    let places: Vec<_> =
        places.iter().zip(&escaped).map(|(it, value)| (&*it.0, value.as_bytes())).collect();
    let filled = substitute(text.as_bytes(), &places, 2 * PATH_BYTES);
    let filled = filled.ok_or_else(|| format!("--output {text} is too long for this task"))?;
    let filled = String::from_utf8_lossy(&filled);
    let parts: Vec<&str> = filled.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if filled.starts_with('/') || parts.is_empty() || parts.contains(&"..") {
        return Err(format!(
            "--output {text} is {filled:?} for this task, which is not a path inside its working folder"
        ));
    }
    Ok(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use template::pattern::Pattern;

    use super::*;

    #[test]
    fn values_match_only_themselves_and_stay_inside() {
        let filled = |value: &[u8]| fill("{line}/*.bam", &[("{line}".into(), value.into())]);
        for value in [&b"a"[..], b"*", b"**", b"?", b"[x]", b"{x,y}", b"\\x", b".a/b c", b"\xff"] {
            let pattern = Pattern::new(&filled(value).unwrap());
            assert!(pattern.matches(&[value, b"/1.bam"].concat()), "{pattern:?}");
            assert!(!pattern.matches(b"x/1.bam"), "{pattern:?}");
        }
        assert_eq!(filled(b"./a/").unwrap(), "a/*.bam");
        for value in ["", "/etc", "..", "a/../.."] {
            assert!(filled(value.as_bytes()).is_err(), "{value}");
        }
    }
}
