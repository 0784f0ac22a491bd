//! Basic types that every package shares: identifiers, units, timestamps, prices, error codes and bounded caches.
//!
//! Newtypes keep units apart, so a token count cannot be added to money. This crate does no I/O, reads no clock and
//! uses no randomness.

mod address_range;
mod backoff;
pub mod base64;
pub mod disk;
mod error_code;
mod extras;
mod feature;
mod generation_cache;
mod hex;
mod hosted_tool;
mod ids;
pub mod level;
mod lookup;
pub mod mutant;
mod price;
mod priority;
mod private_host;
mod rate_bucket;
pub mod shared_map;
pub mod spelling;
pub mod template;
mod tenant_id;
mod tenant_lru;
mod time;
pub mod tokenizer;
mod units;
mod usage;
mod variants;
pub mod wildcard;

pub use address_range::AddressRange;
pub use backoff::Backoff;
pub use error_code::{Blame, Code, Elsewhere};
pub use extras::ChargeableExtras;
pub use feature::Feature;
pub use generation_cache::GenerationCache;
pub use hex::Hex128;
pub use hosted_tool::{HostedTool, OfferedTools, ToolUses};
pub use ids::{
    BudgetId, Epoch, Era, IdError, Incarnation, KeyHash, ModelName, Name, NodeId, RegionName, RequestId,
    Revision, Role, Stamp, TenantName, UserHash, WindowId,
};
pub use level::{Only, Since};
pub use lookup::{LookupMap, LookupSet};
pub use price::{ExtraPrices, LongInputTier, Price, PriceHours, PriceVersion, Rates, ServicePrice};
pub use priority::Priority;
pub use private_host::is_private_host;
pub use rate_bucket::{RateBucket, batch_reserve};
pub use shared_map::SharedMap;
pub use tenant_id::TenantId;
pub use tenant_lru::{Eviction, TenantLru};
pub use time::{Mono, WallMs};
pub use units::{Amount, NanoUsd, Tokens, Unit};
pub use usage::{MediaInput, ServiceTier, Usage, UsageCounter};
pub use variants::variants;
