//! The keys of unfinished work at providers, which any later process continues: background responses to follow, and
//! copies of erased responses to delete. A key has its tenant, the time in milliseconds, a random number and a suffix.

use std::io;

use base::{TenantId, WallMs};
use bytes::Bytes;
use runtime::Host;
use wire::codec;
use wire::responses::UpstreamCopy;

use super::bucket::tenants::{self, SUSPENDED};

/// The suffix of a background response's request.
pub const REQUEST: &str = "@request";
/// Follows the key of a request, for the claim of the process that follows the response.
pub const CLAIM: &str = "@claim";
/// Follows the key of a request, for the id of the one call that pays for the response.
pub const PAYER: &str = "@payer";
/// The suffix of a list of copies.
pub const COPIES: &str = "@copies";

/// The most copies in one list.
pub(super) const MAX_COPIES: usize = 1_024;

pub(crate) fn new_key(host: &Host, tenant: &TenantId, suffix: &str) -> String {
    let name = format!("{}@{:016x}{suffix}", host.wall().as_millis(), host.random_u64());
    tenants::key(SUSPENDED, tenant, &name)
}

/// The tenant of a key, and the time at which it was made.
pub fn parse_key(key: &str) -> Option<(TenantId, WallMs)> {
    key.strip_prefix(SUSPENDED).filter(|name| !name.contains('/'))?;
    let (tenant, rest) = tenants::split_key(key)?;
    Some((tenant, WallMs::from_millis(rest.split('@').next()?.parse().ok()?)))
}

pub fn encode_copies(copies: &[UpstreamCopy]) -> io::Result<Bytes> {
    codec::encode_state(copies).map(Bytes::from).map_err(io::Error::other)
}
