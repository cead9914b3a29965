//! Spreads work on bytes over the cores of this machine.

use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The most threads for one kind of work on bytes. Together they digest more than any network carries.
const MOST_THREADS: usize = 16;

/// Returns the number of threads that digest, encrypt or copy blocks side by side.
#[must_use]
pub fn threads() -> usize {
    // Asking reads several files of the cgroup.
    static CORES: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
    MOST_THREADS.min(*CORES)
}

/// Applies `work` to the items on up to `threads` threads, and returns the results in order. With one
/// thread or one item, the caller's thread does the work.
pub fn map<T: Sync, R: Send>(
    name: &str,
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    if threads <= 1 || items.len() <= 1 {
        return items.iter().map(work).collect();
    }
    // The threads take neighbouring items, so that a disk need not seek far between them.
    let next = AtomicUsize::new(0);
    let perform = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        Vec::from_iter(numbers.map_while(|at| Some((at, work(items.get(at)?)))))
    };
    let mut results = std::thread::scope(|scope| {
        let start =
            |_| std::thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, perform).ok();
        let started = Vec::from_iter((0..threads.min(items.len())).filter_map(start));
        let ended =
            started.into_iter().map(|thread| thread.join().unwrap_or_else(|it| resume_unwind(it)));
        Vec::from_iter(ended.flatten())
    });
    // Items are left only if no thread could be spawned.
    results.extend(perform());
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_keep_the_order_of_their_items() {
        let items = Vec::from_iter(0..10);
        for threads in [0, 1, 3, 10, 11] {
            assert_eq!(super::map("test", threads, &items, |item| *item), items);
        }
    }
}
