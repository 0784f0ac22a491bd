//! Parsing and export of a model's `lora` field.

use serde_json::json;
use settings::{FieldReader, SettingValue, word};
use wire::catalog::policy::lora::LoraAdapter;

const MAX_PATH_BYTES: usize = 1_024;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<Option<LoraAdapter>> {
    fields.mapping("lora", |fields| {
        let (base, path) = (fields.required("base", word), fields.required("path", path));
        Some(LoraAdapter { base: base?, path: path? })
    })
}

fn path(value: &SettingValue) -> Result<String, String> {
    let path = Some(super::models::non_empty(value)?).filter(|path| path.len() <= MAX_PATH_BYTES);
    path.ok_or_else(|| format!("must have at most {MAX_PATH_BYTES} bytes"))
}

pub(super) fn to_json(LoraAdapter { base, path }: &LoraAdapter) -> serde_json::Value {
    json!({ "base": base, "path": path })
}
