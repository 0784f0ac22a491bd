//! A network emulator for real processes: one thread delays, drops, duplicates or holds every packet between two hosts.
//!
//! Packets come from a [`PacketIo`]. This package relays sockets on the loopback device, which needs no privilege and is what
//! `portolan up --wan` uses. The simulator adds an implementation over TUN devices. [`EmulatorStats`] reports how far behind schedule
//! packets were delivered, so that a run on an overloaded machine can be discarded.

mod emulator;
mod lateness;
mod loopback;
mod medium;
mod streams;

pub use emulator::{Emulator, LinkModel, PacketDecision};
pub use lateness::EmulatorStats;
pub use loopback::{ForwardedPorts, Loopback, RelayedHost};
pub use medium::{PacketIo, SentPacket};

/// The emulator cannot be started, or has failed.
#[derive(Debug, thiserror::Error)]
pub enum NetemError {
    /// A system call failed.
    #[error("{doing}")]
    Kernel {
        /// The operation that failed.
        doing: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The emulator's thread ended before it was stopped.
    #[error("the link emulator's thread ended early")]
    Ended,
}

impl NetemError {
    pub(crate) fn kernel(doing: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let doing = doing.into();
        move |source| Self::Kernel { doing, source }
    }
}
