//! An edge as a name server, and what it knows of where addresses are: sockets, files and time around [`zone`].
//!
//! [`Service`] reads the files and binds the addresses; it then answers, and follows the files, until it is stopped.
//! All that it learns of edges and regions comes through the [`Board`]. No answer waits for another node or a disk.

mod board;
mod datagrams;
mod files;
mod maps;
mod responder;
mod service;
mod streams;

pub use board::Board;
pub use files::FileError;
pub use maps::Places;
pub use service::{Service, StartError};

#[cfg(test)]
mod tests;
