//! Reads a request to the generic inference endpoint. Its model, parameters and bytes come as JSON, as a multipart
//! form, or as the URL's query with a raw body. Forms and raw bodies are spooled.

use std::ops::Range;
use std::sync::Arc;

use base::base64;
use bytes::Bytes;
use dialect::canon::ConversionError;
use edge_front::identity::Caller;
use edge_front::ingress::{self, RequestBody};
use edge_front::rejection::Rejection;
use http::header::CONTENT_TYPE;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::temp_file::StoredBytes;
use super::{MultipartForm, Uploads, check_json_headers, check_unencoded, hold_copy, json_text, read_body};
use crate::arrival::Arrival;
use crate::context::NodeContext;

/// Maximum bytes of `parameters` in a JSON body. Parsed, they take many times as much memory.
const MAX_PARAMETER_BYTES: usize = 1 << 20;

/// A fully received request.
#[derive(Debug)]
pub struct InferUpload {
    /// The parameters, with `model` among them. Those of the body replace those of the query.
    pub fields: Map<String, Value>,
    /// The request's bytes.
    pub file: Option<(StoredBytes, Range<u64>)>,
    /// The size of the body's contents in bytes.
    pub size: u64,
    /// The input of the request's fingerprint; empty without an idempotency key.
    pub identity: Bytes,
}

/// A JSON body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRequest {
    model: Option<String>,
    user: Option<String>,
    data: Option<IgnoredAny>,
    parameters: Option<IgnoredAny>,
}

impl InferUpload {
    pub async fn read(
        uploads: &Uploads,
        arrival: &Arrival,
        caller: &Caller,
        body: RequestBody,
    ) -> Result<Self, Rejection> {
        let headers = &arrival.headers;
        check_unencoded(headers)?;
        let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let mut upload = if media_type.is_some() && check_json_headers(headers).is_ok() {
            let json = json_text::without_mark(read_body(&uploads.node, caller, headers, body).await?);
            let node = Arc::clone(&uploads.node);
            let caller = caller.clone();
            uploads
                .node
                .host
                .compute_if_large(json.len(), move || Self::from_json(&node, &caller, &json))
                .await??
        } else if media_type.is_some_and(|kind| kind.to_ascii_lowercase().starts_with("multipart/form-data"))
        {
            Self::from_form(MultipartForm::read(uploads, caller, headers, body).await?)?
        } else {
            Self::from_form(MultipartForm::spool(uploads, caller, headers, body, None).await?)?
        };
        let decode =
            |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        let pairs = ingress::query(&arrival.uri).filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query = collect(
            pairs
                .filter(|(name, _value)| *name != "debug")
                .map(|(name, value)| (decode(name), decode(value))),
        );
        for (name, value) in query {
            upload.fields.entry(name).or_insert(value);
        }
        upload.identity = if arrival.idempotency_key.is_some() {
            let query = arrival.uri.query().unwrap_or_default();
            [query.as_bytes(), b" ", &upload.identity].concat().into()
        } else {
            Bytes::new()
        };
        Ok(upload)
    }

    fn from_form(form: MultipartForm) -> Result<Self, ConversionError> {
        let mut files = form.parts.iter().filter(|part| part.text.is_none());
        let (file, None) = (files.next(), files.next()) else {
            return Err(ConversionError::new("file", "is given more than once; send one file"));
        };
        let file = file.filter(|part| part.size() > 0).map(|part| part.range.clone());
        let fields = form.text_fields();
        let size = form.size();
        let identity = Bytes::copy_from_slice(form.digest());
        Ok(Self { fields, file: file.map(|range| (form.stored, range)), size, identity })
    }

    fn from_json(node: &NodeContext, caller: &Caller, json: &Bytes) -> Result<Self, Rejection> {
        let JsonRequest { model, user, data, parameters } = serde_json::from_slice(json).map_err(|error| {
            let place = format!("line {}, column {}", error.line(), error.column());
            let hint = "send an object with `model`, `data` in base64 and `parameters`, or other bytes as application/octet-stream";
            ConversionError::new("", format!("The JSON body is invalid at {place}; {hint}."))
        })?;
        let text_of = |name| json::member(json, name).unwrap_or_default();
        let parse = |IgnoredAny| {
            let within = Some(text_of("parameters")).filter(|json| json.len() <= MAX_PARAMETER_BYTES);
            let hint = "must be an object of at most 1 MiB; send larger input as bytes";
            within
                .and_then(|json| serde_json::from_str(json).ok())
                .ok_or_else(|| ConversionError::new("parameters", hint))
        };
        let mut fields: Map<String, Value> = parameters.map(parse).transpose()?.unwrap_or_default();
        for (name, value) in [("model", model), ("user", user)] {
            fields.extend(value.map(|value| (name.to_owned(), value.into())));
        }
        let decode = |IgnoredAny| {
            let bytes = serde_json::from_str::<String>(text_of("data"))
                .ok()
                .and_then(|text| base64::decode(text).ok());
            bytes.ok_or_else(|| {
                ConversionError::new("data", "must be a string of padded base64, without line breaks")
            })
        };
        let file = match data.map(decode).transpose()?.filter(|bytes| !bytes.is_empty()) {
            Some(bytes) => {
                let range = 0..bytes.len() as u64;
                Some((StoredBytes::Memory(hold_copy(node, caller, bytes.into())?), range))
            }
            None => None,
        };
        Ok(Self { fields, file, size: json.len() as u64, identity: json.clone() })
    }
}

impl MultipartForm {
    /// The text fields as parameters.
    pub(crate) fn text_fields(&self) -> Map<String, Value> {
        collect(self.parts.iter().filter_map(|part| Some((part.head.name.clone(), part.text.clone()?))))
    }
}

/// Collects named texts. A name that is repeated, with or without `[]` after it, gives a list.
fn collect(pairs: impl Iterator<Item = (String, String)>) -> Map<String, Value> {
    let mut fields = Map::new();
    for (name, text) in pairs {
        let value = fields.entry(name.trim_suffix("[]")).or_insert(Value::Null);
        match value {
            Value::Null => *value = text.into(),
            Value::Array(items) => items.push(text.into()),
            first => *first = Value::Array(vec![first.take(), text.into()]),
        }
    }
    fields
}
