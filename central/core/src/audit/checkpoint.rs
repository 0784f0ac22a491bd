//! Checkpoints: signed statements of the audit log's size and root, to be kept outside of central.

use data_encoding::HEXLOWER;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Digest;

/// The audit log's extent at one log index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditHead {
    pub era: u32,
    pub size: u64,
    pub root: Digest,
    pub expired: u64,
}

/// A statement of the audit log's size and root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditCheckpoint {
    /// The name of the mesh.
    pub mesh: String,
    /// The era, which rises with each restore.
    pub era: u32,
    /// The number of records.
    pub size: u64,
    /// The Merkle tree hash (RFC 9162) of those records, in hexadecimal.
    pub root: String,
    /// The number of oldest records whose retention has ended.
    pub expired: u64,
    /// In Unix milliseconds.
    pub time: u64,
    /// The Ed25519 public key, in hexadecimal; null if the node could not open the signing key.
    pub key: Option<String>,
    /// In hexadecimal; null without a key.
    pub signature: Option<String>,
}

/// The last line of an export.
#[derive(Deserialize)]
struct ClosingLine {
    checkpoint: AuditCheckpoint,
}

impl AuditCheckpoint {
    /// The checkpoint of `head` at `time`, signed if there is a seed.
    pub fn new(mesh: &str, head: AuditHead, time: u64, seed: Option<&[u8; 32]>) -> Self {
        let AuditHead { era, size, root, expired } = head;
        let mesh = mesh.to_owned();
        let root = HEXLOWER.encode(&root);
        let unsigned = Self { mesh, era, size, root, expired, time, key: None, signature: None };
        let Some(pair) = seed.and_then(key_pair) else { return unsigned };
        let signature = HEXLOWER.encode(pair.sign(unsigned.message().as_bytes()).as_ref());
        Self {
            key: Some(HEXLOWER.encode(pair.public_key().as_ref())),
            signature: Some(signature),
            ..unsigned
        }
    }

    /// Reads a checkpoint as JSON, alone or as the last line of an export.
    pub fn parse(text: &str) -> Option<Self> {
        let closing = serde_json::from_str::<ClosingLine>(text).map(|line| line.checkpoint);
        closing.or_else(|_other| serde_json::from_str(text)).ok()
    }

    /// The last line of an export, without a line break.
    pub fn closing_line(&self) -> String {
        serde_json::json!({ "checkpoint": self }).to_string()
    }

    /// Whether the signature is that of `key`, or there is neither.
    pub fn is_intact(&self) -> bool {
        let decode = |text: &Option<String>| text.as_ref().map(|text| HEXLOWER.decode(text.as_bytes()));
        match (decode(&self.key), decode(&self.signature)) {
            (None, None) => true,
            (Some(Ok(key)), Some(Ok(signature))) => {
                UnparsedPublicKey::new(&ED25519, key).verify(self.message().as_bytes(), &signature).is_ok()
            }
            _malformed => false,
        }
    }

    /// The signed text.
    fn message(&self) -> String {
        let Self { mesh, era, size, root, expired, time, .. } = self;
        format!("portolan audit checkpoint 1\n{mesh}\n{era}\n{size}\n{root}\n{expired}\n{time}\n")
    }
}

/// The public key of a seed, in hexadecimal.
pub fn public_key(seed: &[u8; 32]) -> Option<String> {
    key_pair(seed).map(|pair| HEXLOWER.encode(pair.public_key().as_ref()))
}

fn key_pair(seed: &[u8; 32]) -> Option<Ed25519KeyPair> {
    Ed25519KeyPair::from_seed_unchecked(seed).ok()
}
