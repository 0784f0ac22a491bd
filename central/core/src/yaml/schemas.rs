//! Parsing and export of a model's `schema`.

use schema::SchemaValidator;
use serde_json::{Value as Json, json};
use settings::{FieldReader, SettingValue, flag, number, text};
use wire::catalog::schema::{ModelSchema, TensorSpec, WavSpec};

use super::values::{self, variant};

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ModelSchema> {
    let [request, response] = ["request", "response"].map(|name| fields.optional(name, json_schema));
    let [inputs, outputs] = ["inputs", "outputs"].map(|name| fields.mappings(name, tensor));
    let wav = fields.mapping("wav", wav);
    Some(ModelSchema {
        request: request?,
        response: response?,
        inputs: inputs?,
        outputs: outputs?,
        wav: wav?,
    })
}

/// JSON Schemas are exported as strings, so that nulls inside them are preserved.
pub(super) fn to_json(of: &ModelSchema) -> Option<Json> {
    (*of != ModelSchema::default()).then(|| json!(of))
}

fn json_schema(value: &SettingValue) -> Result<String, String> {
    let text = match values::json(value)? {
        Json::String(text) => text,
        written_out => written_out.to_string(),
    };
    SchemaValidator::new(&text).map(|_compiles| text).map_err(|bad| bad.to_string())
}

fn tensor(fields: &mut FieldReader<'_, '_>) -> Option<TensorSpec> {
    let (name, datatype) = (fields.required("name", text), fields.required("datatype", variant));
    let (shape, optional) = (fields.list("shape", dimension), fields.or("optional", flag, false));
    if shape == Some(None) {
        fields.missing("shape", "is required; list the dimensions, as [-1, 4]");
    }
    Some(TensorSpec { name: name?, datatype: datatype?, shape: shape??, optional: optional? })
}

fn dimension(value: &SettingValue) -> Result<i64, String> {
    number(value)?
        .parse()
        .ok()
        .filter(|size| *size >= -1)
        .ok_or_else(|| "must be a size, or -1 for any".to_owned())
}

fn wav(fields: &mut FieldReader<'_, '_>) -> Option<WavSpec> {
    let sample = fields.required("sample", variant);
    let rate = fields.optional("rate", |value| within(value, 1_000, 768_000));
    let channels = fields.optional("channels", |value| within(value, 1, 8));
    Some(WavSpec { sample: sample?, rate: rate?, channels: channels? })
}

fn within<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
    value: &SettingValue,
    low: T,
    high: T,
) -> Result<T, String> {
    Some(settings::whole(value)?)
        .filter(|given| low <= *given && *given <= high)
        .ok_or_else(|| format!("must be from {low} to {high}"))
}
