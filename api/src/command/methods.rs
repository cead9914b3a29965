//! The methods of the declared options, on [`Command`] and [`Limits`].

use std::time::Duration;

use serde_json::{Value, json};

use super::builder::Command;
use crate::options::{Limits, all_methods};

macro_rules! methods {
    ($scope:ident, $comment:expr, $key:ident, $method:ident) => {};
    (Limit, $comment:expr, $key:ident, $method:ident, $value:ty) => {
        methods!(@on Limits, $comment, $key, $method, $value);
        methods!(@on Command, $comment, $key, $method, $value);
    };
    ($scope:ident, $comment:expr, $key:ident, $method:ident, $value:ty) => {
        methods!(@on Command, $comment, $key, $method, $value);
    };
    (@on $owner:ident, $comment:expr, $key:ident, $method:ident, $value:ty) => {
        impl $owner {
            #[doc = $comment]
            pub fn $method(&mut self, value: $value) -> &mut $owner {
                self.settings.give(stringify!($key), value.stored());
                self
            }
        }
    };
}

all_methods!();

macro_rules! memory_methods {
    ($($owner:ident),+) => {$(
        impl $owner {
            /// Limits the memory of a task, in bytes. A task that exceeds it is killed. Default: none.
            pub fn memory(&mut self, value: u64) -> &mut $owner {
                self.memory_sizes(value, 0)
            }

            /// Limits the memory of a task to `first` bytes. A task that exceeds that runs again with
            /// `second`, which uses no retry.
            pub fn memory_sizes(&mut self, first: u64, second: u64) -> &mut $owner {
                self.settings.give("mem", json!([first, second]));
                self
            }
        }
    )+};
}

memory_methods!(Limits, Command);

/// The argument of a method in Rust.
trait Given {
    fn stored(self) -> Value;
}

/// CPUs. 0 stands for a number that is out of range.
impl Given for f64 {
    fn stored(self) -> Value {
        json!(u32::try_from((self * 1e3).round() as i64).unwrap_or(0))
    }
}

impl Given for Duration {
    fn stored(self) -> Value {
        json!(proto::time::Duration::from_std(self))
    }
}

macro_rules! stored_as_given {
    ($($type:ty),+) => {$(
        impl Given for $type {
            fn stored(self) -> Value {
                json!(self)
            }
        }
    )+};
}

stored_as_given!(bool, u8, u32, u64, i32);
