//! Identifies the user of this process as `USER@HOST`. Listings show this owner, and retention
//! counts jobs per owner.

use std::fs;

/// Returns `USER@HOST` for this process, as far as the names can be determined.
#[must_use]
pub fn of_this_process() -> String {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let uid = rustix::process::getuid().as_raw();
    // Users from a directory service are not in `/etc/passwd`.
    let user = name_of(&users, uid).or_else(|| std::env::var("USER").ok());
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    owner(&user.unwrap_or_else(|| uid.to_string()), host.trim())
}

fn owner(user: &str, host: &str) -> String {
    let text = if host.is_empty() { user.to_owned() } else { format!("{user}@{host}") };
    let mut text = text.replace(char::is_control, "");
    text.truncate(text.floor_char_boundary(proto::limits::NAME_BYTES));
    text
}

/// Looks up the name of a user in text with the format of `/etc/passwd`.
fn name_of(users: &str, uid: u32) -> Option<String> {
    users.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let _password = fields.next()?;
        let number = fields.next()?;
        (!name.is_empty() && number.parse() == Ok(uid)).then(|| name.to_owned())
    })
}

/// Returns the umask of this process. Reads `/proc`, because the system call would change the mask
/// for a moment.
#[must_use]
pub fn umask() -> u32 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    mask.and_then(|it| u32::from_str_radix(it.trim(), 8).ok())
        .unwrap_or(proto::description::DEFAULT_UMASK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_is_the_user_name_at_the_host_name() {
        let users = "root:x:0:0:root:/root:/bin/sh\n\nodd line\nann:x:1000:1000::/home/ann:\n";
        assert_eq!(name_of(users, 0).as_deref(), Some("root"));
        assert_eq!(name_of(users, 1000).as_deref(), Some("ann"));
        assert_eq!(name_of(users, 7), None);
        assert_eq!(owner("ann", "field"), "ann@field");
        assert_eq!(owner("ann", ""), "ann");
        assert_eq!(owner("a\nb", "c"), "ab@c", "no master would take it otherwise");
        assert_eq!(owner(&"ä".repeat(200), "c").len(), 254);
        assert!(!of_this_process().is_empty());
    }
}
