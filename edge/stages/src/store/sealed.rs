//! Encrypts the stored turns that hold reversibly masked values, and suspended requests.
//!
//! Such a turn is stored as its client sent and received it. A request that continues it then contains the values, like
//! one that resends its history, and its guardrails mask them again.

use std::sync::Arc;

use base::TenantId;
use bytes::Bytes;
use content::BodyKind;
use edge_route::context::NodeContext;
use guardrails::Placeholders;
use json::RawObject;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use wire::catalog::Operation;
use wire::responses::{StoreRecord, StoredTurn};

const KEY_PURPOSE: &str = "portolan stored turns 1";

/// Restores the values of a turn, and encrypts it. `None` if it cannot be stored.
pub(crate) fn seal(
    node: &NodeContext,
    tenant: &TenantId,
    turn: StoredTurn,
    placeholders: &Arc<Placeholders>,
) -> Option<StoredTurn> {
    let restore =
        |kind, body: Bytes| Some(content::restore_body(kind, &body, placeholders).ok()?.unwrap_or(body));
    let input = [br#"{"input":"#.as_slice(), &json::array(turn.input.iter()), b"}"].concat();
    let input = restore(BodyKind::Request(Operation::Chat), input.into())?;
    let response = restore(BodyKind::Response(Operation::Chat), turn.response)?;
    let text = [input.strip_suffix(b"}")?, br#","response":"#, &response, b"}"].concat();
    let sealed = Some(encrypt(node, tenant, text)?);
    Some(StoredTurn { input: Vec::new(), response: Bytes::new(), sealed, ..turn })
}

/// The record with its turn readable. `None` if the key is gone.
pub(super) fn open(
    node: &NodeContext,
    tenant: &TenantId,
    record: Arc<StoreRecord>,
) -> Option<Arc<StoreRecord>> {
    let Some(sealed) = record.turn.as_ref().and_then(|turn| turn.sealed.as_ref()) else {
        return Some(record);
    };
    let text = decrypt(node, tenant, sealed)?;
    let members = RawObject::parse_unique(&text)?;
    let mut opened = StoreRecord::clone(&record);
    let turn = opened.turn.as_mut()?;
    turn.input = members.elements("input")?.into_iter().map(|item| text.slice_ref(item)).collect();
    turn.response = text.slice_ref(members.get("response")?);
    Some(Arc::new(opened))
}

/// The nonce and the ciphertext. `None` if this edge has no key.
pub fn encrypt(node: &NodeContext, tenant: &TenantId, mut text: Vec<u8>) -> Option<Bytes> {
    let mut nonce = [0; NONCE_LEN];
    node.host.fill_random(&mut nonce);
    let key = keys(node, tenant).next()?;
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text).ok()?;
    Some([nonce.as_slice(), &text].concat().into())
}

/// `None` if the key is gone, or the bytes are damaged.
pub fn decrypt(node: &NodeContext, tenant: &TenantId, sealed: &[u8]) -> Option<Bytes> {
    let (nonce, ciphertext) = sealed.split_first_chunk()?;
    keys(node, tenant).find_map(|key| {
        let mut text = ciphertext.to_vec();
        let len =
            key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text).ok()?.len();
        Some(Bytes::from(text).slice(..len))
    })
}

fn keys(node: &NodeContext, tenant: &TenantId) -> impl Iterator<Item = LessSafeKey> {
    let keys = node.masking_keys.derive(KEY_PURPOSE, tenant).into_iter();
    keys.filter_map(|key| UnboundKey::new(&AES_256_GCM, &key).ok().map(LessSafeKey::new))
}
