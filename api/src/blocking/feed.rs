//! A feed as an iterator.

use std::time::Duration;

use crate::background::threads::block_on;
use crate::error::Result;

/// Items that arrive over time; the twin of [`crate::Feed`]. An error is the last item.
#[derive(Debug)]
#[must_use = "a feed does nothing for you unless you read it"]
pub struct Feed<T>(pub(crate) crate::Feed<T>);

impl<T> Iterator for Feed<T> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        block_on(self.0.next(), Duration::MAX)?.transpose()
    }
}
