//! What the library keeps in the user's folders.

pub(crate) mod files;
pub(crate) mod home;
pub(crate) mod submissions;
