//! Progress of long work, on standard error.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use base::Mono;
use runtime::Host;

/// Time between updates of the line on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
/// Time between lines in a log.
const LOG_INTERVAL: Duration = Duration::from_secs(2);
/// Time between lines in a log, for work of unknown size.
const LOG_WAIT_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of one phase. On a terminal it is one line, which is erased when the phase ends.
pub struct ProgressLine {
    host: Host,
    phase: &'static str,
    is_terminal: bool,
    due: Mono,
    /// Width of the line on the terminal.
    width: usize,
}

impl ProgressLine {
    pub fn new(host: &Host, phase: &'static str) -> Self {
        Self { host: host.clone(), phase, is_terminal: io::stderr().is_terminal(), due: host.now(), width: 0 }
    }

    /// Reports that `done` bytes are processed, of `size` if that is known.
    pub fn update(&mut self, done: u64, size: Option<u64>) {
        let now = self.host.now();
        if now < self.due {
            return;
        }
        self.due = now + if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        let of = size.map(|size| format!(" of {}", mebibytes(size))).unwrap_or_default();
        self.show(&format!("{}{of}", mebibytes(done)));
    }

    fn show(&mut self, state: &str) {
        let text = format!("{}: {state}", self.phase);
        if self.is_terminal {
            self.width = text.len();
            drop(write!(io::stderr().lock(), "\r{text}"));
        } else {
            crate::out::stderr_line(text);
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.width > 0 {
            drop(write!(io::stderr().lock(), "\r{}\r", " ".repeat(self.width)));
        }
    }
}

/// Shows the seconds since `started` until it is dropped. Work that ends soon shows nothing.
pub async fn show_wait(host: &Host, phase: &'static str, started: Mono) -> ! {
    let mut line = ProgressLine::new(host, phase);
    loop {
        host.sleep(if line.is_terminal { TERMINAL_INTERVAL } else { LOG_WAIT_INTERVAL }).await;
        if let seconds @ 1.. = host.now().since(started).as_secs() {
            line.show(&format!("{seconds} s"));
        }
    }
}

/// Formats a size to a tenth of a MiB, rounded up.
pub fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(1024 * 1024);
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}
