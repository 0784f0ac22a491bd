//! Parsing and export of the `request` overrides of a provider or a model.

use base::{Since, template};
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, text};
use wire::catalog::{GUARDED_FIELDS, Operation, RequestOverrides, UnpricedAction, UnpricedPolicy};

use super::secrets::public_map_json;
use super::values::{fixed_header_value, header_name, json_template, template_json, text_template, token};

/// Request fields that cost bounds and metering depend on.
const PROTECTED_FIELDS: [&str; 8] = [
    "max_tokens",
    "max_completion_tokens",
    "max_output_tokens",
    "generationConfig",
    "inferenceConfig",
    "n",
    "stream",
    "messages",
];

const SECRET_HEADERS: [&str; 5] = ["authorization", "api-key", "x-api-key", "x-goog-api-key", "cookie"];

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<RequestOverrides> {
    fields.mapping("request", overrides).map(Option::unwrap_or_default)
}

fn overrides(fields: &mut FieldReader<'_, '_>) -> Option<RequestOverrides> {
    let [chat, stream, embeddings] =
        ["chat_path", "stream_path", "embeddings_path"].map(|name| fields.optional(name, path));
    let paths = fields.entries("paths", other_operation, path);
    let headers = fields.entries("headers", public_header, fixed_header_value);
    let rename = fields.entries("rename", unprotected_field, unprotected_field);
    let remove = fields.list("remove", unprotected_field);
    let set = fields.entries("set", unprotected_field, set_value);
    let cap_field = fields.optional("cap_field", token);
    fields.reject_empty("unpriced");
    let (action, allowed) = (fields.optional("unpriced", unpriced), fields.list("allow", guarded_field));
    Some(RequestOverrides {
        unpriced: Since(UnpricedPolicy {
            action: action?,
            allowed: allowed?.into_iter().flatten().collect(),
        }),
        chat_path: chat?,
        stream_path: stream?,
        embeddings_path: embeddings?,
        paths: paths?,
        headers: headers?,
        cap_field: cap_field?,
        rename: rename?,
        remove: remove?.into_iter().flatten().collect(),
        set: set?,
    })
}

pub(super) fn to_json(of: &RequestOverrides) -> Option<Json> {
    let set: Json = of.set.iter().map(|(name, value)| (name, template_json(value))).collect();
    (*of != RequestOverrides::default()).then(|| {
        json!({
            "chat_path": of.chat_path,
            "stream_path": of.stream_path,
            "embeddings_path": of.embeddings_path,
            "paths": (!of.paths.is_empty()).then_some(&of.paths),
            "headers": (!of.headers.is_empty()).then(|| public_map_json(&of.headers)),
            "cap_field": of.cap_field,
            "rename": (!of.rename.is_empty()).then_some(&of.rename),
            "remove": (!of.remove.is_empty()).then_some(&of.remove),
            "set": (!of.set.is_empty()).then_some(set),
            "unpriced": of.unpriced.action,
            "allow": (!of.unpriced.allowed.is_empty()).then_some(&of.unpriced.allowed),
        })
    })
}

fn set_value(value: &SettingValue) -> Result<String, String> {
    let is_variable =
        |text: &str| text.starts_with("os.environ/") || (text.starts_with("${") && text.ends_with('}'));
    if text(value).is_ok_and(|text| is_variable(&text)) {
        return Err(
            "takes no secret reference, because it is stored unencrypted; write the value itself".to_owned()
        );
    }
    json_template(value, &[])
}

fn unpriced(value: &SettingValue) -> Result<UnpricedAction, String> {
    match text(value)?.as_str() {
        "drop" => Ok(UnpricedAction::Drop),
        "refuse" => Ok(UnpricedAction::Refuse),
        "allow" => Ok(UnpricedAction::Allow),
        other => Err(format!("{other:?} is not a policy; expected drop, refuse or allow")),
    }
}

fn guarded_field(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        name if GUARDED_FIELDS.contains(&name.as_str()) => Ok(name),
        other => Err(format!(
            "{other:?} is never dropped as unpriced; expected one of {}",
            GUARDED_FIELDS.join(", ")
        )),
    }
}

fn other_operation(value: &SettingValue) -> Result<String, String> {
    match super::models::operation(value)? {
        own @ (Operation::Chat | Operation::Embeddings) => {
            Err(format!("has a field of its own; give `{}_path`", own.as_str()))
        }
        other => Ok(other.as_str().to_owned()),
    }
}

fn path(value: &SettingValue) -> Result<String, String> {
    let path = text_template(value, &["model"])?;
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte);
    if path.starts_with('/') && template::fill(&path, |_model| "").bytes().all(fits) {
        Ok(path)
    } else {
        Err("must begin with / and contain only characters valid in a URL's path and query, such as /v2/{{model}}/generate"
            .to_owned())
    }
}

fn public_header(value: &SettingValue) -> Result<String, String> {
    match header_name(value)? {
        name if SECRET_HEADERS.contains(&name.as_str()) => Err(
            "carries a secret, and these headers are not encrypted; use a provider's `credential` and `auth`"
                .to_owned(),
        ),
        name => Ok(name),
    }
}

fn unprotected_field(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        name if PROTECTED_FIELDS.contains(&name.as_str()) => {
            Err("is a field on which budgets rely; leave it out (`cap_field` renames the cap)".to_owned())
        }
        name => Ok(name),
    }
}
