//! Decides how long the outputs of a finished task wait for storage.
//!
//! Another attempt would meet the same storage, so they wait without a limit. The exception is a
//! worker that alone is cut off.

use proto::time::Duration;

/// The pause before the second try. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause. A try at absent storage lasts half a minute by itself.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// One such finding may only mean that the leader has not missed a dead node yet.
const CUT_OFF_TRIES: u32 = 2;

/// A try may have begun before storage was back. If further ones fail too, the file itself is bad.
const UNREADABLE_TRIES: u32 = 3;

/// The reason why storage has not taken some outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Storage nodes or the masters do not answer.
    Away,
    Full,
    /// Storage nodes answer the leader but not this worker, and there are other workers.
    CutOff,
    /// An output cannot be read although storage answers. It may be a file of a mounted input.
    Unreadable,
}

/// Why some outputs wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// True if storage is there, but full.
    pub is_for_room: bool,
    pub reason: String,
}

/// The failed tries to store the outputs of one task.
#[derive(Clone, Copy, Debug, Default)]
pub struct Patience {
    pause: Duration,
    cut_off_count: u32,
    unreadable_count: u32,
}

impl Patience {
    /// Returns the pause before the next try, or `None` if another worker should do the task.
    pub fn after(&mut self, obstacle: Obstacle) -> Option<Duration> {
        self.cut_off_count = if obstacle == Obstacle::CutOff { self.cut_off_count + 1 } else { 0 };
        self.unreadable_count =
            if obstacle == Obstacle::Unreadable { self.unreadable_count + 1 } else { 0 };
        self.pause = self.pause.times(2).clamp(FIRST_PAUSE, LONGEST_PAUSE);
        (self.cut_off_count < CUT_OFF_TRIES && self.unreadable_count < UNREADABLE_TRIES)
            .then_some(self.pause)
    }
}

/// The blocks that storage has yet to take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Need {
    /// Their size, counted once. No node takes more, because it keeps one replica of a block.
    block_bytes: u64,
    pub(crate) replica_bytes: u64,
}

impl Need {
    pub(crate) fn of(bytes: u64, replicas: usize) -> Need {
        let mut need = Need::default();
        need.add(bytes, replicas);
        need
    }

    pub(crate) fn add(&mut self, bytes: u64, missing_replicas: usize) {
        if missing_replicas > 0 {
            self.block_bytes += bytes;
            self.replica_bytes += bytes * missing_replicas as u64;
        }
    }

    /// Returns false if nodes with so many free bytes cannot take all replicas.
    pub(crate) fn fits(self, free_bytes: &[u64]) -> bool {
        let usable = free_bytes.iter().map(|free| self.block_bytes.min(*free));
        usable.sum::<u64>() >= self.replica_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_worker_that_stays_cut_off_gives_its_outputs_up() {
        let mut patience = Patience::default();
        for obstacle in [Obstacle::Away, Obstacle::Full, Obstacle::CutOff].repeat(1_000) {
            assert!(patience.after(obstacle).is_some_and(|pause| pause <= LONGEST_PAUSE));
        }
        assert_eq!(patience.after(Obstacle::CutOff), None);
    }

    #[test]
    fn an_unreadable_output_is_given_up_only_while_storage_stays_there() {
        let mut patience = Patience::default();
        for obstacle in [Obstacle::Away, Obstacle::Unreadable, Obstacle::Unreadable].repeat(100) {
            assert!(patience.after(obstacle).is_some());
        }
        assert_eq!(patience.after(Obstacle::Unreadable), None);
    }

    #[test]
    fn one_large_disk_is_no_room_for_two_replicas() {
        let mut need = Need::default();
        need.add(100, 2);
        need.add(5_000, 0);
        assert!(!need.fits(&[u64::MAX, 99]));
        assert!(need.fits(&[100, 100]) && need.fits(&[70, 70, 60]));
    }
}
