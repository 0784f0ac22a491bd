//! The only doors to the outside: clock, tasks, heavy computation, datagram sockets, byte streams, disk, entropy.
//!
//! Every node runs on a [`Host`]. Production's host ([`Host::real`]) opens the doors to the operating system; the
//! simulator builds one from its own parts ([`Host::from_parts`]), so that the same node code runs on either. No
//! other package of edge or central may name the operating system's clock, sockets, files or entropy (the lints in
//! `.clippy.toml` hold that).

mod disk;
mod formats;
mod host;
mod lock;
mod net;
mod parts;
mod program;
mod quic;
mod real;
mod stop;
mod work;

pub use disk::{Disk, DiskFile, DiskLock, OpenMode, write_atomic};
pub use formats::FormatLevels;
pub use host::{AbortOnDrop, Elapsed, Host, JoinError, Task, current};
pub use lock::Lock;
pub use net::{AsyncStream, ByteStream, HostNetwork, StreamListener};
pub use parts::{BoxFuture, Entropy, HostClock, HostParts, TaskSpawner};
pub use program::run_program;
pub use quic::QuicRuntime;
pub use stop::{StopHandle, StopToken};
pub use work::Timed;
