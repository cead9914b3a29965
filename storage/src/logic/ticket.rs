//! The number that connects an effect with the event that ends it.

/// The identifier of an effect in progress, and of any data that the edge keeps for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);
