//! The runtime abstraction: clock, tasks, blocking work, datagram sockets, byte streams, disk and entropy.
//!
//! Every node runs on a [`Host`]. In production it uses the operating system ([`Host::real`]). The simulator supplies
//! its own implementations ([`Host::from_parts`]), so the same node code runs on both. No other package of edge or
//! central may use the operating system's clock, sockets, files or entropy directly; the lints in `.clippy.toml`
//! enforce that.

mod crypto;
mod disk;
mod disk_stall;
mod environment;
mod formats;
mod host;
mod large;
mod lock;
mod mesh_time;
mod net;
pub mod open_files;
mod parts;
mod program;
mod quic;
mod real;
mod request_jobs;
mod scheduler;
mod state_file;
mod stop;
mod sysctl;
mod text;
mod wake;
mod work;

pub use crypto::crypto_provider;
pub use disk::{Disk, DiskFile, DiskLock, OpenMode, write_atomic};
pub use disk_stall::{DISK_STALL_THRESHOLD, WriteGuard};
pub use environment::Environment;
pub use formats::FormatLevels;
pub use host::{AbortOnDrop, Elapsed, Host, JoinError, Task, current};
pub use large::MAX_INLINE_BYTES;
pub use lock::Lock;
pub use net::{AsyncStream, ByteStream, HostNetwork, StreamListener};
pub use parts::{BoxFuture, Entropy, HostClock, HostParts, TaskSpawner};
pub use program::run_program;
pub use quic::QuicRuntime;
pub use request_jobs::RequestJobs;
pub use scheduler::{SchedulerLoad, next_round};
pub use state_file::keep_saved;
pub use stop::{StopHandle, StopToken};
pub use text::{DecodeError, decode_text, read_text};
pub use wake::WakeFilter;
pub use work::Timed;
