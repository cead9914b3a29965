//! Changes of values that happen together or not at all.

/// Changes of [values](crate::Cluster::value) that happen together, if all conditions hold.
///
/// ```
/// let mut claim = remuda::Transaction::new();
/// claim.if_missing("owner").set("owner", "ada");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Transaction {
    pub(crate) conditions: Vec<(String, u64)>,
    pub(crate) changes: Vec<(String, Option<Vec<u8>>)>,
}

impl Transaction {
    /// The limit of a value's length. Every master keeps all values in memory and in each snapshot.
    pub const VALUE_BYTES: usize = 16 << 10;

    /// Creates a transaction without conditions and changes.
    #[must_use]
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Requires that a key has this [version](crate::view::Value::version). A missing key has 0.
    pub fn if_version(&mut self, key: impl Into<String>, version: u64) -> &mut Transaction {
        self.conditions.push((key.into(), version));
        self
    }

    /// Requires that a key does not exist.
    pub fn if_missing(&mut self, key: impl Into<String>) -> &mut Transaction {
        self.if_version(key, 0)
    }

    /// Sets the value of a key. A transaction may change each key once.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> &mut Transaction {
        self.changes.push((key.into(), Some(value.into())));
        self
    }

    /// Removes a key, if it exists.
    pub fn remove(&mut self, key: impl Into<String>) -> &mut Transaction {
        self.changes.push((key.into(), None));
        self
    }
}
