//! Converts a model's output tensors to JSON.

use base::base64;
use serde_json::{Value, json};
use tensors::elements;
use wire::catalog::policy::inference::{OutputBinding, OutputFormat, TensorMapping};
use wire::catalog::schema::Datatype;

use crate::kserve::{InferMessage, InferTensor};

/// Writes the response of the generic endpoint. Returns `None` if an output is missing or does not have its format.
pub fn write_outputs(model: &str, mapping: &TensorMapping, response: &InferMessage) -> Option<String> {
    let member = |field: &str, json: Option<String>| Some(format!("{}:{}", json!(field), json?));
    let members: Option<Vec<String>> = if mapping.outputs.is_empty() {
        response
            .tensors
            .iter()
            .map(|tensor| member(&tensor.name, to_json(tensor, OutputFormat::Nested)))
            .collect()
    } else {
        mapping.outputs.iter().map(|binding| member(&binding.field, bound_json(binding, response))).collect()
    };
    Some(format!(r#"{{"model":{},"outputs":{{{}}}}}"#, json!(model), members?.join(",")))
}

pub(super) fn bound_json(binding: &OutputBinding, response: &InferMessage) -> Option<String> {
    to_json(response.tensors.iter().find(|tensor| tensor.name == binding.tensor)?, binding.format)
}

fn to_json(tensor: &InferTensor, format: OutputFormat) -> Option<String> {
    let datatype = tensor.datatype;
    let mut all = elements::split_elements(tensor.datatype, &tensor.data);
    let count = elements::count(datatype, &tensor.data)?;
    // JSON has no number that is not finite.
    let word = |element: &[u8]| {
        elements::word(datatype, element).or_else(|| (datatype != Datatype::Bytes).then(|| "null".to_owned()))
    };
    match format {
        OutputFormat::Nested if count > 0 => nest(&tensor.shape, &mut all.map(|element| word(element?))),
        OutputFormat::Nested | OutputFormat::List => {
            nest(&[count.try_into().ok()?], &mut all.map(|element| word(element?)))
        }
        OutputFormat::Milliseconds => {
            let seconds = |ms: String| Some(Value::from(ms.parse::<f64>().ok()? / 1_000.0).to_string());
            nest(&[count.try_into().ok()?], &mut all.map(|element| seconds(word(element?)?)))
        }
        OutputFormat::Base64 if datatype != Datatype::Bytes => {
            Some(json!(base64::encode(&tensor.data)).to_string())
        }
        OutputFormat::Scalar | OutputFormat::Json | OutputFormat::Base64 if count != 1 => None,
        OutputFormat::Scalar => word(all.next()??),
        OutputFormat::Json => json::whole_value(all.next()??).map(str::to_owned),
        OutputFormat::Base64 => Some(json!(base64::encode(all.next()??)).to_string()),
    }
}

/// Writes `words` as lists that are nested as `shape`.
fn nest(shape: &[i64], words: &mut dyn Iterator<Item = Option<String>>) -> Option<String> {
    let Some((len, inner)) = shape.split_first() else { return words.next()? };
    let mut json = "[".to_owned();
    for at in 0..*len {
        if at > 0 {
            json.push(',');
        }
        json.push_str(&nest(inner, words)?);
    }
    Some(json + "]")
}
