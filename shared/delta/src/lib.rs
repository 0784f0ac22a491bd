//! Deduplication and compression of request bodies between distant nodes.
//!
//! A [`BodyEncoder`] cuts a body into chunks by their content, so that an edit changes only the chunks around it, and
//! groups them into blocks. A block refers to the chunks that the sender's [`ChunkIndex`] expects in the receiver's
//! [`ChunkStore`], and has the others compressed. The [`BodyDecoder`] accepts a block only if the result has the block's
//! BLAKE3 digest, and asks for the others again. The index, the store and the ids therefore affect only speed.

mod block;
mod compression;
mod decoder;
mod encoder;
mod index;
mod store;

pub use block::ChunkId;
pub use compression::{compress, decompress};
pub use decoder::{BodyDecoder, DecodeError, NewChunks};
pub use encoder::{BodyEncoder, ChunkScope, PlannedBlock};
pub use index::ChunkIndex;
pub use store::{ChunkStore, RETENTION};

#[cfg(test)]
mod tests;
