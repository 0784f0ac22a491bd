//! Tests of a whole edge over loopback, without central: real listeners, a scripted model server, and clients of every
//! HTTP version.

mod answers;
mod bad_input;
mod body_memory;
mod caller;
mod debugging;
mod detours;
mod disconnects;
mod fallback;
mod fitting;
pub(crate) mod fixtures;
mod framing;
mod golden;
mod instances;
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
mod stored;
mod stored_responses;
mod tensors;
mod uploads;
mod usage;
mod ways_in;
mod world;
