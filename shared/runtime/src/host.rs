//! The host: a node's only handle to time, tasks, network, disk and entropy.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base::{Mono, WallMs};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::disk_stall::PendingWrites;
use crate::mesh_time::MeshTime;
use crate::work::{Reporting, Timed};
use crate::{ByteStream, Disk, Environment, FormatLevels, HostParts, Lock, SchedulerLoad, StreamListener};

tokio::task_local! {
    static CURRENT: Host;
}

/// Returns the host of the running task, for libraries that spawn without a handle.
pub fn current() -> Option<Host> {
    CURRENT.try_with(Clone::clone).ok()
}

/// A node's handle to time, tasks, network, disk and entropy, real or simulated. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Host(Arc<HostInner>);

#[derive(Clone, Debug)]
struct HostInner {
    parts: HostParts,
    formats: FormatLevels,
    environment: Arc<Environment>,
    time: Arc<MeshTime>,
    writes: Arc<Lock<PendingWrites>>,
}

/// A task ended without a result, because it was aborted or panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinError;

/// A timeout expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elapsed;

impl Host {
    /// Creates a host backed by the operating system. Must be called within a tokio runtime.
    pub fn real() -> Self {
        Self::from_parts(crate::real::parts())
    }

    /// Creates a host from custom implementations.
    pub fn from_parts(parts: HostParts) -> Self {
        Self(Arc::new(HostInner {
            parts,
            formats: FormatLevels::new(base::level::NEWEST_LEVEL),
            environment: Arc::default(),
            time: Arc::default(),
            writes: Arc::default(),
        }))
    }

    /// The same host with the environment that the executable has read.
    #[must_use]
    pub fn with_environment(self, environment: Environment) -> Self {
        Self(Arc::new(HostInner { environment: Arc::new(environment), ..Arc::unwrap_or_clone(self.0) }))
    }

    /// The environment of this process. Empty unless one was supplied.
    pub fn environment(&self) -> &Environment {
        &self.0.environment
    }

    /// The same host for a new process that supports formats only up to `level`, as an older release does.
    pub fn supporting(self, level: u16) -> Self {
        Self(Arc::new(HostInner { formats: FormatLevels::new(level), ..Arc::unwrap_or_clone(self.0) }))
    }

    /// The format levels of this process.
    #[inline]
    pub fn formats(&self) -> &FormatLevels {
        &self.0.formats
    }

    /// The host's implementations, for building a host that replaces one of them.
    pub fn parts(&self) -> &HostParts {
        &self.0.parts
    }

    /// Monotonic time since the host started.
    #[inline]
    pub fn now(&self) -> Mono {
        self.0.parts.clock.mono()
    }

    /// Wall-clock time: the system's, unless that is more than two seconds from the mesh's. It may jump in either direction.
    pub fn wall(&self) -> WallMs {
        self.0.time.wall(self.now(), self.system_wall())
    }

    /// The time by which data is deleted for its age. It is never after [`Host::wall`], and follows a jump of all clocks
    /// only hours later.
    pub fn retention_wall(&self) -> WallMs {
        self.0.time.retention(self.now(), self.system_wall())
    }

    /// The mesh's time, if this process has learned it recently.
    pub fn mesh_time(&self) -> Option<WallMs> {
        self.0.time.agreed(self.now())
    }

    /// Sets the mesh's time, and that of [`Host::retention_wall`].
    pub fn set_mesh_time(&self, wall: WallMs, retention: WallMs) {
        self.0.time.set(self.now(), wall, retention);
    }

    /// This machine's own wall clock, for comparison with others.
    pub fn system_wall(&self) -> WallMs {
        self.0.parts.clock.wall()
    }

    /// Waits for `time`.
    #[expect(clippy::disallowed_methods, reason = "the only wrapper of tokio's timers")]
    pub fn sleep(&self, time: Duration) -> tokio::time::Sleep {
        tokio::time::sleep(time)
    }

    /// Waits until this host's clock reaches `at`.
    pub fn sleep_until(&self, at: Mono) -> tokio::time::Sleep {
        self.sleep(at.since(self.now()))
    }

    /// Runs `work` for at most `time`.
    ///
    /// # Errors
    /// [`Elapsed`] if the timeout expires. `work` is then dropped.
    #[expect(clippy::disallowed_methods, reason = "the only wrapper of tokio's timers")]
    pub fn timeout<F: Future>(&self, time: Duration, work: F) -> Timed<F> {
        Timed::new(tokio::time::timeout(time, work))
    }

    /// Spawns a task on this host. Dropping the handle detaches it; see [`Task::abort_on_drop`].
    pub fn spawn<F>(&self, name: &'static str, work: F) -> Task<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let (done, result) = oneshot::channel();
        let scoped = CURRENT.scope(self.clone(), Reporting::new(work, done));
        let abort = self.0.parts.tasks.spawn(name, Box::pin(scoped));
        Task { result, abort }
    }

    /// Runs `work` in the calling task, with this host as the [`current`] one.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Runs CPU-heavy or blocking work off the async worker threads.
    ///
    /// # Errors
    /// [`JoinError`] if the work panicked or the process is shutting down.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (done, result) = oneshot::channel();
        self.0.parts.tasks.compute(Box::new(move || drop(done.send(work()))));
        result.await.map_err(|_dropped| JoinError)
    }

    /// As [`Host::compute`], for work that may take longer. It gets a quarter of a core that requests need too.
    ///
    /// # Errors
    /// [`JoinError`] if the work panicked or the process is shutting down.
    pub async fn compute_in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (done, result) = oneshot::channel();
        self.0.parts.tasks.compute_in_background(Box::new(move || drop(done.send(work()))));
        result.await.map_err(|_dropped| JoinError)
    }

    /// As [`Host::compute`], for work that grows with the number of requests. New ones wait while there is too much of it.
    ///
    /// # Errors
    /// [`JoinError`] if the work panicked or the process is shutting down.
    pub async fn compute_for_request<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self.parts().tasks.request_jobs() {
            Some(jobs) => jobs.run(self, work).await,
            None => self.compute(work).await,
        }
    }

    /// The load on the host's threads; `None` if work takes no time, as in a simulation.
    pub fn scheduler_load(&self) -> Option<SchedulerLoad> {
        self.0.parts.tasks.load()
    }

    /// See [`crate::HostNetwork::lacks_sockets`].
    pub fn lacks_sockets(&self) -> bool {
        self.0.parts.net.lacks_sockets()
    }

    /// Binds a datagram socket for QUIC. Port 0 picks a free port.
    ///
    /// # Errors
    /// The network error, such as an address in use.
    pub fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.0.parts.net.datagram(at)
    }

    /// Listens for byte streams. Port 0 picks a free port.
    ///
    /// # Errors
    /// The network error, such as an address in use.
    pub async fn listen(&self, at: SocketAddr) -> io::Result<Box<dyn StreamListener>> {
        self.0.parts.net.listen(at).await
    }

    /// Resolves `host`, a name or an address, to socket addresses with `port`.
    ///
    /// # Errors
    /// The name resolution error.
    pub async fn lookup(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.0.parts.net.lookup(host, port).await
    }

    /// Connects a byte stream to `host` (a name or an address) and `port`.
    ///
    /// # Errors
    /// The network or name resolution error.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<ByteStream> {
        self.0.parts.net.connect(host, port).await
    }

    /// The host's disk.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.0.parts.disk
    }

    pub(crate) fn pending_writes(&self) -> &Lock<PendingWrites> {
        &self.0.writes
    }

    /// Fills `bytes` with cryptographically secure random bytes.
    pub fn fill_random(&self, bytes: &mut [u8]) {
        self.0.parts.entropy.fill(bytes);
    }

    /// A random number.
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill_random(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// A random number of 128 bits.
    pub fn random_u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill_random(&mut bytes);
        u128::from_le_bytes(bytes)
    }
}

/// A handle to a spawned task. Await it for the task's result.
#[derive(Debug)]
pub struct Task<T> {
    result: oneshot::Receiver<T>,
    abort: AbortHandle,
}

impl<T> Task<T> {
    /// Aborts the task at its next await point.
    pub fn abort(&self) {
        self.abort.abort();
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.abort.is_finished()
    }

    /// Returns a guard that aborts the task when dropped.
    pub fn abort_on_drop(self) -> AbortOnDrop<T> {
        AbortOnDrop(self)
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.result).poll(cx).map_err(|_dropped| JoinError)
    }
}

/// A task handle that aborts the task on drop.
#[derive(Debug)]
pub struct AbortOnDrop<T>(Task<T>);

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
