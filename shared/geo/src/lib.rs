//! Where an address is: its country, its network's number and its point on the globe.
//!
//! Decided from the bytes of MaxMind DB files, which are read whole and once into an [`Atlas`], so that a broken file
//! is refused before it is used and a look-up cannot fail. Addresses are told apart no finer than a [`Block`]. Nothing
//! here opens a file.

mod atlas;
mod block;
mod countries;
mod place;
mod record;
mod runs;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use atlas::{Atlas, AtlasError};
pub use block::Block;
pub use place::{Country, Place, Point};
pub use runs::Runs;
