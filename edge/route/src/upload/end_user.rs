//! Finds the end user that a request body names, for calls without the `x-portolan-user` header.

use std::collections::BTreeMap;

use base::UserHash;
use dialect::ClientApi;
use edge_front::ingress::headers;
use json::{IndexedJson, index};
use serde_json::Value;

/// A longer name is not searched for a session.
const MAX_PARSED_BYTES: usize = 4_096;

/// The hash of the end user in a JSON `body`. A value that is not a string names nobody, and is left to the upstream.
pub fn from_json(api: ClientApi, body: &IndexedJson) -> Option<UserHash> {
    let [identifier, user, metadata] = body.root()?.fields(["safety_identifier", "user", "metadata"]).ok()?;
    let hash = |value: Option<index::Value<'_>>| {
        let name = value?.string()?;
        headers::user_hash(without_session(&name).as_deref().unwrap_or(&name).as_bytes())
    };
    match api {
        ClientApi::Openai | ClientApi::Responses => hash(identifier).or_else(|| hash(user)),
        ClientApi::Anthropic => hash(metadata?.field("user_id").ok()?),
        ClientApi::Gemini => None,
    }
}

/// Whether a body in OpenAI's API may name a user. This is decided without parsing.
pub fn is_mentioned(body: &[u8]) -> bool {
    ["\"user\"", "\"safety_identifier\""]
        .iter()
        .any(|key| memchr::memmem::find(body, key.as_bytes()).is_some())
}

/// The part of a name that stays the same from session to session; `None` if it has no session.
///
/// Claude Code sends `{"device_id":…,"account_uuid":…,"session_id":…}`, or in older releases
/// `user_DEVICE_account_ACCOUNT_session_UUID`, and proxies copy that to `user`. Both name the device, since the account is
/// empty with an API key.
fn without_session(name: &str) -> Option<String> {
    let name = Some(name.trim()).filter(|name| name.len() <= MAX_PARSED_BYTES)?;
    if !name.starts_with('{') {
        let (user, session) = name.rsplit_once("_session_")?;
        if let Some((device, _account)) =
            user.strip_prefix("user_").and_then(|rest| rest.split_once("_account_"))
        {
            return Some(device.to_owned());
        }
        let is_uuid =
            session.len() == 36 && session.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        return is_uuid.then(|| user.to_owned());
    }
    let mut members: BTreeMap<String, Value> = serde_json::from_str(name).ok()?;
    let count = members.len();
    members.retain(|key, _value| {
        let key = key.to_ascii_lowercase().replace(['_', '-'], "");
        key != "session" && !key.ends_with("sessionid")
    });
    if members.len() == count {
        return None;
    }
    let is_of_device = members.keys().all(|key| key == "device_id" || key == "account_uuid");
    match members.get("device_id").and_then(Value::as_str) {
        Some(device) if is_of_device && !device.is_empty() => Some(device.to_owned()),
        _none if members.is_empty() => Some(String::new()),
        _other => serde_json::to_string(&members).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_no_part_of_a_user() {
        for (name, user) in [
            (r#"{"device_id":"4ec4","account_uuid":"","session_id":"1"}"#, "4ec4"),
            (r#"{"session_id":"2","parent_session_id":"1","account_uuid":"a","device_id":"4ec4"}"#, "4ec4"),
            ("user_4ec4_account__session_3", "4ec4"),
            ("ann_session_00000000-0000-4000-8000-000000000001", "ann"),
            (r#"{"user":"ann", "sessionId":1, "device_id":"d"}"#, r#"{"device_id":"d","user":"ann"}"#),
            (r#"{"session_id":"1"}"#, ""),
            (r#"{"user": "ann"}"#, r#"{"user": "ann"}"#),
            ("jam_session_fan", "jam_session_fan"),
        ] {
            let body = serde_json::json!({"user": name, "metadata": {"user_id": name}}).to_string();
            for api in [ClientApi::Anthropic, ClientApi::Openai, ClientApi::Responses] {
                assert_eq!(
                    from_json(api, &body.clone().into()),
                    headers::user_hash(user.as_bytes()),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn each_api_names_its_user_in_its_own_field() {
        let ann = headers::user_hash(b"ann");
        let nobody = None;
        for (api, body, expected) in [
            (ClientApi::Openai, r#"{"messages":[{"role":"user"}], "user" : " \u0061nn "}"#, ann),
            (ClientApi::Responses, r#"{"user":"bob","safety_identifier":"ann"}"#, ann),
            (ClientApi::Openai, r#"{"user":"ann","safety_identifier":null,"metadata":7}"#, ann),
            (ClientApi::Anthropic, r#"{"metadata":{"user_id":"ann"},"user":"bob"}"#, ann),
            (ClientApi::Openai, r#"{"metadata":{"user":"ann","user_id":"ann"}}"#, nobody),
            (ClientApi::Openai, r#"{"user":""}"#, nobody),
            (ClientApi::Openai, r#"{"user":{"id":"ann"}}"#, nobody),
            (ClientApi::Gemini, r#"{"user":"ann"}"#, nobody),
        ] {
            assert_eq!(from_json(api, &body.into()), expected, "{body}");
        }
    }
}
