//! The rules for the names and values of secrets. See `docs/guides/secrets.md`.

/// The secret, and the variable, that holds the key of a person's tasks.
pub const TASK_KEY: &str = "_REMUDA_KEY";

/// The key of the setting with which an admin lets invited workers read everybody's secrets.
pub const TRUST_SETTING: &str = "setting/trust_workers";

/// The value of that setting if workers may run the tasks of all people as one user.
pub const SAME_USER: &[u8] = b"same user";

/// The longest value. It holds a private key with a chain of certificates.
pub const VALUE_BYTES: usize = 16 << 10;

/// The shortest value that workers hide in a task's output. Shorter ones occur by chance.
pub const MASKED_BYTES: usize = 4;

/// The most secrets of a person.
pub const PER_PERSON: usize = 100;

/// The most secrets of a job. Their values then fit into the environment of a process.
pub const PER_JOB: usize = 32;

const NAME_BYTES: usize = 128;

/// Checks the name of a secret: a variable, or the start of the URLs that it opens.
///
/// # Errors
/// A sentence for the user. It does not repeat the name, which may be a value in the wrong place.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    if let Some((scheme, rest)) = name.split_once("://") {
        let is_url = ["s3", "https", "http", "docker"].contains(&scheme)
            && name.len() <= NAME_BYTES
            && rest.starts_with(|it| it != '/')
            && rest.bytes().all(|it| it.is_ascii_graphic() || it == b' ')
            && !rest.contains(['=', '@', '?']);
        let rule = "a secret for transfers is named s3://BUCKET, https://HOST or docker://HOST, with \
                    an optional path: at most 128 characters of ASCII, without = @ and ?";
        return is_url.then_some(()).ok_or(rule);
    }
    let is_allowed = |letter: u8| letter.is_ascii_alphanumeric() || letter == b'_';
    let begins_well = name.starts_with(|it: char| !it.is_ascii_digit());
    if name.len() > NAME_BYTES || !begins_well || !name.bytes().all(is_allowed) {
        Err(
            "a secret is named like a variable: 1 to 128 letters, digits and _, with no digit first",
        )
    } else if name.trim_start_matches('_').starts_with("REMUDA_") {
        Err("names that begin with REMUDA_ are reserved: give the secret another")
    } else {
        Ok(())
    }
}

/// Checks the value of a secret.
///
/// # Errors
/// A sentence for the user.
pub fn check_value(value: &[u8]) -> Result<(), &'static str> {
    if value.is_empty() {
        Err("the value of the secret is empty")
    } else if value.len() > VALUE_BYTES {
        Err("a secret has at most 16 KiB: encrypt a larger file, and make its key the secret")
    } else if value.contains(&0) {
        Err("a secret is a variable, which cannot hold NUL: encode it with base64")
    } else {
        Ok(())
    }
}
