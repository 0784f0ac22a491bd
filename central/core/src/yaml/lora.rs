//! Parsing and export of a model's `lora` field.

use settings::SettingValue;
use settings::scalar::MODEL_NAME;
use settings::shape::TEXT;
use wire::catalog::policy::LoraAdapter;

const MAX_PATH_BYTES: usize = 1_024;

section! {
    pub(super) fn read(fields) -> LoraAdapter;
    /// The model whose replicas serve the adapter.
    base: required(MODEL_NAME);
    /// The location of the weights, as the servers read it.
    path: required(TEXT.parsed_by(path));
}

fn path(value: &SettingValue) -> Result<String, String> {
    let path = Some(super::models::non_empty(value)?).filter(|path| path.len() <= MAX_PATH_BYTES);
    path.ok_or_else(|| format!("must have at most {MAX_PATH_BYTES} bytes"))
}
