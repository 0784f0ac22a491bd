//! Where an address is: its country, its network's number and its point on the globe.
//!
//! Decided from the bytes of MaxMind DB files, which are read whole and once into an [`GeoDatabase`], so that a broken file
//! is refused before it is used and a look-up cannot fail. Addresses are told apart no finer than a [`AddressBlock`]. Nothing
//! here opens a file.

mod block;
mod countries;
mod database;
mod location;
mod ranges;
mod record;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use block::AddressBlock;
pub use database::{GeoDatabase, GeoDatabaseError};
pub use location::{Country, GeoLocation, GeoPoint};
pub use ranges::BlockRanges;
