//! Runs work at a lower priority. On Linux, each thread has its own nice value.

use std::thread;

/// The kernel gives such a thread a quarter of a core that it shares with another.
const NICE_INCREMENT: i32 = 5;

/// Runs `work` on a new thread and waits for it, because a thread of the pool could not raise its priority again.
pub(super) fn run_lowered(work: Box<dyn FnOnce() + Send>) {
    let mut work = Some(work);
    thread::scope(|scope| {
        let lowered = || {
            // A sandbox may forbid the call, which only costs latency.
            let _lowered = rustix::process::nice(NICE_INCREMENT);
            if let Some(work) = work.take() {
                work();
            }
        };
        drop(thread::Builder::new().name("background".to_owned()).spawn_scoped(scope, lowered));
    });
    // The work remains if the process could not start another thread.
    if let Some(work) = work {
        work();
    }
}

#[cfg(test)]
mod tests {
    use super::NICE_INCREMENT;
    use crate::Host;

    fn nice_value() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[test]
    fn only_background_work_has_a_lower_priority() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        runtime.block_on(async {
            let host = Host::real();
            let normal = nice_value();
            let lowered = (normal + NICE_INCREMENT).min(19);
            for _ in 0..2 {
                assert_eq!(host.compute_in_background(nice_value).await.unwrap(), lowered);
                assert_eq!(host.compute(nice_value).await.unwrap(), normal);
            }
            assert_eq!(nice_value(), normal);
        });
    }

    #[tokio::test]
    async fn a_panic_in_background_work_is_an_error() {
        let host = Host::real();
        assert!(host.compute_in_background::<()>(|| panic!("on purpose")).await.is_err());
        assert_eq!(host.compute_in_background(|| 7).await.unwrap(), 7);
    }
}
