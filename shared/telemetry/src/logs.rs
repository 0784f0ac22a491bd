//! A node's logs. They go to standard error through a queue, so logging never blocks a call.

mod queue;

use tracing::subscriber::{SetGlobalDefaultError, set_global_default};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt};

use queue::LogQueue;

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The logs could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The filter is malformed, such as `info,quinn=loud`.
    #[error("the log filter {filter:?} is not of the form `info,edge=debug`")]
    Filter {
        /// The invalid filter.
        filter: String,
        source: tracing_subscriber::filter::ParseError,
    },
    /// Logging was already initialized.
    #[error("logs are already set up")]
    AlreadyInitialized(#[from] SetGlobalDefaultError),
    /// The writer thread could not be spawned.
    #[error("cannot start the thread that writes logs")]
    Thread(#[from] std::io::Error),
}

/// Flushes queued log lines on drop, waiting at most two seconds.
#[derive(Debug)]
#[must_use = "a process that ends before this is dropped loses its last lines"]
pub struct LogGuard(LogQueue);

impl LogGuard {
    /// Writes a final unformatted line, such as a fatal error, and flushes. A direct write could block the process from
    /// exiting.
    pub fn end_with(self, text: &str) {
        self.0.put_last(text);
    }
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.0.drain();
    }
}

/// Sends the logs that match `filter` to standard error. If that blocks, up to 8 MiB are queued; further lines are
/// dropped, and a later warning reports how many. Lines with the target `audit` get another 8 MiB, and their writer
/// waits for them for up to 0.1 s.
///
/// # Errors
/// [`LogError`] when the filter is malformed, logs were set up before, or no thread can be started.
pub fn init(format: Format, filter: &str) -> Result<LogGuard, LogError> {
    let filter = EnvFilter::try_new(filter)
        .map_err(|source| LogError::Filter { filter: filter.to_owned(), source })?;
    let report_dropped =
        |lines| tracing::warn!(lines, "logs were dropped: standard error was read too slowly");
    let queue = LogQueue::start(std::io::stderr(), report_dropped)?;
    let registry = tracing_subscriber::registry().with(filter);
    // Tests build tracing-subscriber with more features. Its defaults would then add colors and the records of `log`.
    let layer = fmt::layer().with_ansi(false).with_writer(queue.clone());
    match format {
        Format::Text => set_global_default(registry.with(layer))?,
        Format::Json => set_global_default(registry.with(layer.json()))?,
    }
    Ok(LogGuard(queue))
}
