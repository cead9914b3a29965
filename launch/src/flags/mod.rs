//! The flags of the commands that start nodes. Their comments are their help.

mod dev;
mod hosts;
mod pool;
mod serve;

pub use self::dev::{Dev, DevCommand, DevFolder, DevStart};
pub use self::hosts::{Down, Up};
pub use self::pool::{Pool, PoolCommand};
pub use self::serve::{Serve, Tier};
