//! Polls real processes until a condition holds or a timeout expires.
//!
//! Wait for a lasting state, because polling misses one that comes and goes between two polls. A
//! successful wait proves that the state is reached, not how fast.

use node::clock::Clock;
use proto::time::Duration;

/// The pause between polls is a tenth of the elapsed time, within these bounds. Most polls start a
/// process.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// Polls `look` until it returns a value.
///
/// # Panics
/// Panics after `longest`, with `what` in the message.
#[track_caller]
pub fn until<T>(what: &str, longest: Duration, mut look: impl FnMut() -> Option<T>) -> T {
    let clock = Clock::start();
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(clock.now().0 < longest.0, "{longest} passed without: {what}");
        let pause = Duration(clock.now().0 / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        std::thread::sleep(pause.to_std());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_until_there_is_a_value() {
        let mut looks = 0;
        let seen = until("the third look", Duration::from_secs(10), || {
            looks += 1;
            (looks == 3).then_some(looks)
        });
        assert_eq!(seen, 3);
    }

    #[test]
    #[should_panic(expected = "passed without: a wonder")]
    fn panics_on_timeout_and_names_the_condition() {
        until("a wonder", Duration::from_millis(30), || None::<()>);
    }
}
