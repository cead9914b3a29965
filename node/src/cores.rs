//! Spreads work on bytes over the cores of this machine.

use std::sync::LazyLock;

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
    let perform = &|part: &[T]| Vec::from_iter(part.iter().map(&work));
    if threads <= 1 || items.len() <= 1 {
        return perform(items);
    }
    std::thread::scope(|scope| {
        let started = Vec::from_iter(items.chunks(items.len().div_ceil(threads)).map(|part| {
            let thread = std::thread::Builder::new().name(name.to_owned());
            thread.spawn_scoped(scope, move || perform(part)).map_err(|_| part)
        }));
        let ended = started.into_iter().map(|part| match part {
            Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            // No thread could be spawned.
            Err(part) => perform(part),
        });
        ended.flatten().collect()
    })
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
