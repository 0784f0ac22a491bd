//! The operating system's implementations of the host traits.

#![expect(clippy::disallowed_methods, reason = "the one module that calls the operating system")]

mod disk;
mod happy_eyeballs;
mod net;
#[cfg(target_os = "linux")]
mod priority;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base::{Mono, WallMs};
use tokio::task::AbortHandle;

use crate::{BoxFuture, Entropy, HostClock, HostParts, RequestJobs, SchedulerLoad, TaskSpawner};

pub(crate) fn parts() -> HostParts {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    HostParts {
        clock: Arc::new(SystemClock { start: tokio::time::Instant::now() }),
        tasks: Arc::new(TokioTasks { request_jobs: RequestJobs::new(cores) }),
        net: Arc::new(net::SystemNet),
        disk: Arc::new(disk::SystemDisk),
        entropy: Arc::new(SystemEntropy),
    }
}

/// The real clock, whose monotonic time counts from `start`.
#[derive(Debug)]
struct SystemClock {
    start: tokio::time::Instant,
}

impl HostClock for SystemClock {
    fn mono(&self) -> Mono {
        Mono::ZERO + self.start.elapsed()
    }

    fn wall(&self) -> WallMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallMs::default().plus(since)
    }
}

/// Spawns a host's tasks on the tokio runtime.
#[derive(Debug)]
struct TokioTasks {
    request_jobs: RequestJobs,
}

impl TaskSpawner for TokioTasks {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle {
        tokio::spawn(task).abort_handle()
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        drop(tokio::task::spawn_blocking(work));
    }

    #[cfg(target_os = "linux")]
    fn compute_in_background(&self, work: Box<dyn FnOnce() + Send>) {
        self.compute(Box::new(move || priority::run_lowered(work)));
    }

    fn request_jobs(&self) -> Option<&RequestJobs> {
        Some(&self.request_jobs)
    }

    fn load(&self) -> Option<SchedulerLoad> {
        let metrics = tokio::runtime::Handle::try_current().ok()?.metrics();
        Some(SchedulerLoad {
            workers: metrics.num_workers(),
            shared_tasks: metrics.global_queue_depth(),
            request_jobs: self.request_jobs.unfinished(),
        })
    }
}

#[derive(Debug)]
struct SystemEntropy;

impl Entropy for SystemEntropy {
    #[expect(
        clippy::expect_used,
        reason = "a kernel without entropy cannot run a node; serving on would leak keys"
    )]
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the operating system gives random bytes");
    }
}
