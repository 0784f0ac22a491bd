//! IP geolocation: the country, autonomous system number and coordinates of an address.
//!
//! MaxMind DB files are parsed completely, once, into a [`GeoDatabase`], so a damaged file is rejected before use and
//! lookups cannot fail. The resolution is one [`AddressBlock`]. This crate does no file I/O.

mod block;
mod countries;
mod database;
mod location;
mod ranges;
mod record;
pub mod testing;

pub use block::AddressBlock;
pub use database::{GeoDatabase, GeoDatabaseError};
pub use location::{Country, GeoLocation, GeoPoint};
pub use ranges::BlockRanges;
