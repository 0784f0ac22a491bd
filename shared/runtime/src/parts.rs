//! The traits behind a host. Each is implemented for the operating system and for the simulator.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use base::{Mono, WallMs};
use tokio::task::AbortHandle;

use crate::{Disk, HostNetwork, RequestJobs, SchedulerLoad};

/// A boxed future, as object-safe traits require.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A host's clock. Timers run on tokio's clock, which the simulator pauses.
pub trait HostClock: fmt::Debug + Send + Sync {
    /// Monotonic time since the host started.
    fn mono(&self) -> Mono;

    /// Wall-clock time. It may jump in either direction.
    fn wall(&self) -> WallMs;
}

/// Runs a host's tasks.
pub trait TaskSpawner: fmt::Debug + Send + Sync {
    /// Spawns `task`. `name` identifies it in diagnostics.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle;

    /// Runs blocking or CPU-heavy `work` off the async worker threads, or inline in a simulation.
    fn compute(&self, work: Box<dyn FnOnce() + Send>);

    /// As [`TaskSpawner::compute`], at a lower priority where the system has one for each thread.
    fn compute_in_background(&self, work: Box<dyn FnOnce() + Send>) {
        self.compute(work);
    }

    /// The queue of requests' jobs; `None` if work takes no time.
    fn request_jobs(&self) -> Option<&RequestJobs> {
        None
    }

    /// The current load; `None` if work takes no time, as in a simulation.
    fn load(&self) -> Option<SchedulerLoad> {
        None
    }
}

/// A source of cryptographically secure random bytes.
pub trait Entropy: fmt::Debug + Send + Sync {
    /// Fills `bytes` with random bytes.
    fn fill(&self, bytes: &mut [u8]);
}

/// The implementations that make up a host.
#[derive(Clone, Debug)]
pub struct HostParts {
    pub clock: Arc<dyn HostClock>,
    pub tasks: Arc<dyn TaskSpawner>,
    pub net: Arc<dyn HostNetwork>,
    pub disk: Arc<dyn Disk>,
    pub entropy: Arc<dyn Entropy>,
}
