//! Checks that a person gets no value of a secret, and no name of another person's (invariant 15).

use proto::messages::secret::SecretEntry;
use proto::record::Records;

use super::violation::{Violation, check};

const SECRETS: &str = "invariant 15: a person lists only their own secrets, and gets no value";

/// Checks a reply to a person. Each person of the simulation has one secret, with their own name.
pub(crate) fn check_reply(person: &str, reply: &[u8]) -> Result<(), Violation> {
    let mut entries = Records::of(reply).filter_map(|it| it.ok()?.open::<SecretEntry, 2>().ok());
    entries.try_for_each(|(_, [name, value])| {
        check(name == person.as_bytes() && value.is_empty(), SECRETS, || {
            format!("{person} got {} bytes of {}", value.len(), name.escape_ascii())
        })
    })
}
