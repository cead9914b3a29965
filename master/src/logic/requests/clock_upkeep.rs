//! Lets the leader log its time of day, which dates the events and ends tokens.

use proto::time::{Duration, Instant};

use crate::logic::effects::Effect;
use crate::logic::master::Master;
use crate::logic::memory::reply_target::ReplyTarget;
use crate::logic::replicated::applying::commands::Command;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The error of the logged time at which the leader corrects it.
const DRIFT: Duration = Duration::from_secs(1);

impl Master {
    /// Gives the master a reading of the time of day. Call it before the first event, and then every
    /// second. A master without one records no history.
    pub fn set_time_of_day(&mut self, now: Instant, since_1970: Duration) {
        self.clock_watch.reading = Some((now, since_1970));
    }

    pub(crate) fn log_clock(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let term = self.member.term().0;
        let watch = &self.clock_watch;
        let Some((read_at, read)) = watch.reading else { return };
        // A new leader does not wait, so that no event gets the time of its predecessor's end.
        if !self.leads() || watch.term == term && now < watch.due {
            return;
        }
        (self.clock_watch.term, self.clock_watch.due) = (term, now + CHECK_INTERVAL);
        let cluster = self.cluster();
        let log_time_us = self.log_time_us();
        let unix_us = (read + now.since(read_at)).as_micros();
        let is_wrong = cluster.history.unix_us(log_time_us).abs_diff(unix_us) >= DRIFT.as_micros();
        if is_wrong
            || cluster.history.term != term
            || cluster.expired_tokens(log_time_us).next().is_some()
        {
            let command = Command::Clock { unix_us, leader: self.setting.node, term };
            self.invoke(now, command, None, ReplyTarget::Discard, effects);
        }
    }
}
