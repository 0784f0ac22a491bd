//! Signs the ids of tasks and events. A server sees all callers under one credential, so only the gateway can keep one
//! caller from using another's id. A signed id is `SERVER.TAG.ID`, which any node can route and verify.

use std::sync::Arc;

use base::{KeyHash, base64};
use ring::hmac;

use super::names::ServerName;

/// The kinds of signed ids. One is never valid as the other.
#[derive(Clone, Copy, Debug)]
pub(super) enum IdKind {
    Task,
    Event,
}

/// Signs and verifies ids for one caller.
#[derive(Clone, Debug)]
pub(super) struct IdSigner {
    /// Newest first.
    pub(super) keys: Arc<[hmac::Key]>,
    pub(super) caller: KeyHash,
}

impl IdSigner {
    /// `None` without a key.
    pub(super) fn sign(&self, kind: IdKind, server: &ServerName, id: &str) -> Option<String> {
        let tag = hmac::sign(self.keys.first()?, &self.message(kind, server.as_str(), id));
        Some(format!("{server}.{}.{id}", base64::encode_url(tag)))
    }

    /// The server's name and its own id.
    pub(super) fn verify<'t>(&self, kind: IdKind, signed: &'t str) -> Option<(&'t str, &'t str)> {
        let (server, rest) = signed.split_once('.')?;
        let (tag, id) = rest.split_once('.')?;
        let tag = base64::decode_url(tag).ok()?;
        let message = self.message(kind, server, id);
        self.keys.iter().any(|key| hmac::verify(key, &message, &tag).is_ok()).then_some((server, id))
    }

    fn message(&self, kind: IdKind, server: &str, id: &str) -> Vec<u8> {
        let label = match kind {
            IdKind::Task => "task",
            IdKind::Event => "event",
        };
        [self.caller.0.as_slice(), format!("{label}.{server}.{id}").as_bytes()].concat()
    }
}
