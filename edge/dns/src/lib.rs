//! An edge as a name server, and what it knows of where addresses are: sockets, files and time around [`zone`].
//!
//! [`GeoService`] reads the files and binds the addresses; it then answers, and follows the files, until it is stopped.
//! All that it learns of edges and regions comes through the [`HealthBoard`]. No answer waits for another node or a disk.

mod files;
mod health_board;
mod maps;
mod responder;
mod service;
mod tcp;
mod udp;

pub use files::GeoFileError;
pub use health_board::HealthBoard;
pub use maps::GeoLocator;
pub use service::{GeoService, GeoStartError};

#[cfg(test)]
mod tests;
