//! Does the same work for many items on all cores.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;

/// Each question for them reads the limits of the control group.
static CORES: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));

/// Calls `work` for each item, with `per_core` threads a core; more than one helps where the work waits for the file system,
/// and with none the caller does all.
/// Returns the results in the order of the items, or the first error in that order. After an error no further item is started.
pub fn each<'a, T: Sync, R: Send, E: Send>(
    items: &'a [T],
    per_core: usize,
    work: impl Fn(&'a T) -> Result<R, E> + Sync,
) -> Result<Vec<R>, E> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut done = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else {
                return done;
            };
            let result = work(item);
            if result.is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
            done.push((index, result));
        }
    };
    let threads = match (per_core, items.len()) {
        (0, _) | (_, 0 | 1) => 0,
        (_, most) => most.min(per_core * *CORES),
    };
    let mut done = thread::scope(|scope| {
        let others: Vec<_> = (0..threads)
            .map_while(|_| thread::Builder::new().spawn_scoped(scope, worker).ok())
            .collect();
        // The caller does all or nothing, so that it always makes the same system calls. The sweeps of faults count them.
        let mut done = if others.is_empty() {
            worker()
        } else {
            Vec::new()
        };
        for other in others {
            let theirs = other.join();
            done.extend(theirs.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        done
    });
    done.sort_by_key(|(index, _)| *index);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Calls `work` for all items at once, because each may wait for a timeout; fewer at once if threads cannot start.
pub fn all<'a, T: Sync, R: Send>(items: &'a [T], work: impl Fn(&'a T) -> R + Sync) -> Vec<R> {
    let Ok(done) = each(items, items.len(), |item| Ok::<_, Infallible>(work(item)));
    done
}

/// Calls two functions at the same time; one after the other if no thread can start.
pub fn both<A, B: Send>(first: impl FnOnce() -> A, second: impl FnMut() -> B + Send) -> (A, B) {
    let second = Mutex::new(second);
    let second = || second.lock().unwrap_or_else(PoisonError::into_inner)();
    thread::scope(|scope| {
        let Ok(second) = thread::Builder::new().spawn_scoped(scope, second) else {
            return (first(), second());
        };
        (
            first(),
            second
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_in_the_order_of_the_items() {
        let items: Vec<usize> = (0..1000).collect();
        let doubled = each(&items, 4, |item| Ok::<_, ()>(item * 2));
        assert_eq!(doubled, Ok((0..1000).map(|item| item * 2).collect()));
        let none: [usize; 0] = [];
        assert_eq!(each(&none, 1, |item| Ok::<_, ()>(*item)), Ok(Vec::new()));
    }

    #[test]
    fn returns_the_first_error_and_starts_no_further_items() {
        let items: Vec<usize> = (0..100_000).collect();
        let started = AtomicUsize::new(0);
        let outcome = each(&items, 1, |item| {
            started.fetch_add(1, Ordering::Relaxed);
            if *item >= 3 { Err(*item) } else { Ok(()) }
        });
        assert_eq!(outcome, Err(3));
        assert!(started.into_inner() < items.len());
    }
}
