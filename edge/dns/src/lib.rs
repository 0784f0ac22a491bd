//! The edge's authoritative DNS server and GeoIP lookup: the sockets, files and timers around [`zone`].
//!
//! [`GeoService`] loads the files and binds the addresses, then serves queries and reloads changed files until it is
//! stopped. Health reports and changes come through the [`LiveZone`]. No query waits for another node or a disk.
//!
//! [`resolve`] is the client side, for replicas from DNS.

mod files;
mod live_zone;
mod maps;
mod resolver;
mod responder;
mod service;
mod tcp;
mod udp;

pub use files::GeoFileError;
pub use live_zone::LiveZone;
pub use maps::{GeoLocator, GeoSources};
pub use resolver::{AnsweredQueries, resolve};
pub use service::{GeoService, GeoStartError};

#[cfg(test)]
mod tests;
