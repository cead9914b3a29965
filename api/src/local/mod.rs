//! What the library keeps in the user's folders.

pub(crate) mod home;
pub(crate) mod submissions;
