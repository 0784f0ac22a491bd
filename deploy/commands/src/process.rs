//! The runtime and the signals of a command's process.

use std::future::Future;
use std::io::{self, Read as _};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use runtime::{Host, StopHandle, StopToken};
use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{CliError, CliResult};

/// An idle thread of the blocking pool ends after this time, which frees the memory that the allocator keeps for it.
/// The threads take jobs in turn, so with tokio's default of 10 s, background jobs would keep those of every burst alive.
/// A busy edge syncs its receipts every 50 ms, and so needs no new thread for that.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

/// Runs `work` on a new runtime. Pending reads of standard input are abandoned afterwards.
pub fn block_on<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let mut result = Err(CliError::local("the command did not finish"));
    block_on_boxed(Box::pin(async { result = work.await }))?;
    result
}

/// Is not generic, so that the commands share one copy of the runtime's code.
fn block_on_boxed(work: LocalBoxFuture<'_, ()>) -> CliResult {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
        .map_err(|error| CliError::local(format!("cannot start the runtime: {error}")))?;
    // Tokio panics if it cannot start a thread while its pool is empty. With this one in the pool, the job waits instead.
    let (running, finished) = std::sync::mpsc::channel::<()>();
    drop(runtime.spawn_blocking(move || finished.recv()));
    runtime.block_on(work);
    drop(running);
    runtime.shutdown_timeout(Duration::from_millis(100));
    Ok(())
}

/// Shutdown requests from SIGTERM and SIGINT.
pub struct ShutdownSignals {
    /// The first signal requests a graceful shutdown.
    pub stop: StopToken,
    /// The second signal requests an immediate stop.
    pub force: StopToken,
}

/// Listens for SIGTERM and SIGINT and, with `until_eof`, for the end of standard input.
pub fn signals(host: &Host, until_eof: bool) -> Result<ShutdownSignals, CliError> {
    let failed = |error: io::Error| CliError::local(format!("cannot listen for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let (first, stop) = StopHandle::new();
    let (second, force) = StopHandle::new();
    let of = host.clone();
    drop(host.spawn("signals", async move {
        tokio::select! {
            biased;
            _signal = terminate.recv() => {}
            _signal = interrupt.recv() => {}
            () = end_of_input(&of), if until_eof => {}
        }
        first.stop();
        tokio::select! {
            biased;
            _signal = terminate.recv() => {}
            _signal = interrupt.recv() => {}
        }
        second.stop();
    }));
    Ok(ShutdownSignals { stop, force })
}

async fn end_of_input(host: &Host) {
    let read = || {
        let mut buffer = [0; 64];
        // A read error also counts as the end of input.
        while let Ok(1..) = io::stdin().read(&mut buffer) {}
    };
    if let Err(runtime::JoinError) = host.compute(read).await {
        tracing::debug!("the task reading standard input was aborted");
    }
}
