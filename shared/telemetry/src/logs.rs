//! Logs of a node: what changed, what deviates, what is broken. Written to standard error, for which no call waits.

mod queue;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;
use tracing_subscriber::util::TryInitError;

use queue::LogQueue;

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// For a person.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// The logs could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The filter is malformed, such as `info,quinn=loud`.
    #[error("the log filter {filter:?} is not of the form `info,portolan=debug`")]
    Filter {
        /// The filter given.
        filter: String,
        /// What is wrong with it.
        source: tracing_subscriber::filter::ParseError,
    },
    /// Logs were set up before.
    #[error("logs are already set up")]
    AlreadyInitialized(#[from] TryInitError),
    /// The operating system gave no thread.
    #[error("cannot start the thread that writes logs")]
    Thread(#[from] std::io::Error),
}

/// This process's logs. Dropping it waits for the lines so far to be written, for two seconds at most.
#[derive(Debug)]
#[must_use = "a process that ends before this is dropped loses its last lines"]
pub struct LogGuard(LogQueue);

impl LogGuard {
    /// Ends the logs with a text as it is, such as why the process fails. Written directly, that could keep it from ever ending.
    pub fn end_with(self, text: &str) {
        self.0.put_last(text);
    }
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.0.drain();
    }
}

/// Sends this process's logs to standard error, those that `filter` lets through. While that takes none, 8 MiB of them wait; the
/// rest are dropped, and a warning says later how many. Lines of the target `audit` have 8 MiB more, and are waited for, 0.1 s at most.
///
/// # Errors
/// [`LogError`] when the filter is malformed, logs were set up before, or no thread can be started.
pub fn init(format: Format, filter: &str) -> Result<LogGuard, LogError> {
    let filter = EnvFilter::try_new(filter)
        .map_err(|source| LogError::Filter { filter: filter.to_owned(), source })?;
    let report_dropped =
        |lines| tracing::warn!(lines, "logs were dropped: standard error took them too slowly");
    let queue = LogQueue::start(std::io::stderr(), report_dropped)?;
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        Format::Text => registry.with(fmt::layer().with_writer(queue.clone())).try_init()?,
        Format::Json => registry.with(fmt::layer().json().with_writer(queue.clone())).try_init()?,
    }
    Ok(LogGuard(queue))
}
