//! Tests of a whole edge over loopback, without central: real listeners, a scripted model server, and clients of every
//! HTTP version.

mod bad_input;
mod caller;
mod debugging;
mod detours;
mod fallback;
pub(crate) mod fixtures;
mod framing;
mod golden;
mod holding;
mod instances;
mod kept;
mod leaving;
mod lifecycle;
mod limits;
mod northbound;
mod operations;
mod peering;
mod pressure;
mod prices;
mod refusals;
mod scores;
mod server;
mod serving;
mod settling;
mod shortfall;
mod sockets;
mod spending;
mod stage;
mod tensors;
mod uploads;
mod usage;
mod world;
