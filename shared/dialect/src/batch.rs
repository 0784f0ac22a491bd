//! Joins the bodies of compatible embeddings or tensor requests into one, and splits its response.

use std::collections::BTreeMap;

use base::Usage;
use bytes::Bytes;
use json::RawObject;
use serde_json::json;
use wire::catalog::{Dialect, Operation};

use crate::ClientApi;
use crate::kserve::rest::{self, RestBody};
use crate::kserve::{InferDirection, InferMessage, grpc};

/// The members of an embeddings response that each request gets. Any other could describe another request's input.
const SHARED_MEMBERS: [&str; 4] = ["id", "object", "created", "model"];

/// A request that can be joined with others.
#[derive(Debug)]
pub struct BatchItem {
    kind: BatchKind,
    inputs: BatchInputs,
}

/// Everything in a request other than its inputs. Only requests of equal kind can be joined.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchKind {
    dialect: Dialect,
    common: CommonPart,
}

/// The part of a body that all requests of a batch have.
#[derive(Clone, Debug, PartialEq)]
enum CommonPart {
    /// Each field as JSON, and whether the inputs are tokens instead of texts.
    Embeddings(BTreeMap<String, String>, bool),
    Tensors(InferMessage),
}

/// The part of a body that differs between the requests of a batch.
#[derive(Debug)]
enum BatchInputs {
    /// The number of inputs, and their JSON separated by commas.
    Embeddings(usize, Bytes),
    Tensors(usize, InferMessage),
}

impl BatchItem {
    /// Parses a request in the upstream's dialect. `json_length` is its [`rest::JSON_LENGTH_HEADER`]. Returns `None` if
    /// it must be sent alone.
    pub fn read(
        operation: Operation,
        dialect: Dialect,
        body: &Bytes,
        json_length: Option<&[u8]>,
    ) -> Option<Self> {
        let (common, inputs) = match operation {
            Operation::Embeddings => read_embeddings(dialect.embeddings_field()?, body)?,
            Operation::Infer => {
                let mut losses = ClientApi::Openai.losses();
                let request = if dialect.is_grpc() {
                    grpc::read(InferDirection::Request, body)
                } else {
                    rest::read(InferDirection::Request, body, json_length, &mut losses)
                };
                let request = request.ok().filter(|_request| losses.listed().is_empty())?;
                (CommonPart::Tensors(request.without_rows()), BatchInputs::Tensors(request.rows()?, request))
            }
            _other => return None,
        };
        Some(Self { kind: BatchKind { dialect, common }, inputs })
    }

    /// The part that must equal that of the other requests.
    pub const fn kind(&self) -> &BatchKind {
        &self.kind
    }

    /// The number of texts or rows.
    pub const fn inputs(&self) -> usize {
        match self.inputs {
            BatchInputs::Embeddings(count, _) | BatchInputs::Tensors(count, _) => count,
        }
    }

    const fn tensors(&self) -> Option<&InferMessage> {
        if let BatchInputs::Tensors(_rows, request) = &self.inputs { Some(request) } else { None }
    }
}

fn read_embeddings(field: &str, body: &Bytes) -> Option<(CommonPart, BatchInputs)> {
    let mut members = RawObject::parse(body)?;
    let input = json::utf8(members.get(field)?)?;
    members.remove(field);
    members.remove("user");
    // Binary vectors cannot be split.
    if members.get("encoding_format").is_some_and(|format| format.starts_with(b"\"bytes")) {
        return None;
    }
    let listed = json::elements(input.as_bytes()).unwrap_or_else(|| vec![input]);
    let all_start = |starts: fn(char) -> bool| listed.iter().all(|item| item.starts_with(starts));
    let within_brackets = || input.strip_circumfix('[', ']');
    let (count, json, is_tokens) = if listed.is_empty() {
        return None;
    } else if all_start(|first| first == '"') {
        (listed.len(), within_brackets().unwrap_or(input), false)
    } else if all_start(|first| first == '[') {
        (listed.len(), within_brackets()?, true)
    } else if all_start(|first| first.is_ascii_digit()) && within_brackets().is_some() {
        (1, input, true)
    } else {
        return None;
    };
    let fields = members
        .iter()
        .map(|(name, value)| Some((name.to_owned(), json::utf8(value)?.to_owned())))
        .collect::<Option<_>>()?;
    Some((
        CommonPart::Embeddings(fields, is_tokens),
        BatchInputs::Embeddings(count, body.slice_ref(json.as_bytes())),
    ))
}

/// Writes one request with the inputs of all `items`, which must be of one kind.
pub fn join(items: &[&BatchItem]) -> Option<RestBody> {
    let BatchKind { dialect, common } = &items.first()?.kind;
    match common {
        CommonPart::Embeddings(fields, _is_tokens) => {
            let members: String =
                fields.iter().map(|(name, value)| format!("{}:{value},", json!(name))).collect();
            let start = format!("{{{members}\"{}\":[", dialect.embeddings_field()?);
            let lists = items.iter().map(|item| match &item.inputs {
                BatchInputs::Embeddings(_count, json) => Some(json.as_ref()),
                BatchInputs::Tensors(..) => None,
            });
            let inputs = lists.collect::<Option<Vec<&[u8]>>>()?.join(&b',');
            Some(RestBody {
                pieces: vec![[start.as_bytes(), &inputs, b"]}"].concat().into()],
                json_length: None,
            })
        }
        CommonPart::Tensors(empty) => {
            let requests: Vec<_> = items.iter().map(|item| item.tensors()).collect::<Option<_>>()?;
            let joined = empty.clone().with_rows_of(&requests)?;
            if dialect.is_grpc() {
                Some(RestBody { pieces: grpc::write(InferDirection::Request, &joined), json_length: None })
            } else {
                rest::write_request(&joined, *dialect == Dialect::Triton).ok()
            }
        }
    }
}

/// Splits the response to the [joined](join) `items`. An embeddings response is in OpenAI's format, and each part reports
/// its entry of `shares`. Returns `None` unless the response has exactly one result for each input.
pub fn split(
    items: &[&BatchItem],
    (body, json_length): (&Bytes, Option<&[u8]>),
    shares: &[Option<Usage>],
) -> Option<Vec<RestBody>> {
    let kind = &items.first()?.kind;
    let Some(requests) = items.iter().map(|item| item.tensors()).collect::<Option<Vec<_>>>() else {
        return split_embeddings(items, body, shares);
    };
    if kind.dialect.is_grpc() {
        let responses = grpc::read(InferDirection::Response, body).ok()?.split_rows(&requests)?;
        let write = |one| RestBody { pieces: grpc::write(InferDirection::Response, one), json_length: None };
        return Some(responses.iter().map(write).collect());
    }
    let response =
        rest::read(InferDirection::Response, body, json_length, &mut ClientApi::Openai.losses()).ok()?;
    let responses = response.split_rows(&requests)?;
    responses
        .iter()
        .zip(requests)
        .map(|(response, request)| rest::write_response(response, request).ok())
        .collect()
}

fn split_embeddings(items: &[&BatchItem], body: &[u8], shares: &[Option<Usage>]) -> Option<Vec<RestBody>> {
    let members = RawObject::parse(body)?;
    let rows = RawObject::parse_array(json::utf8(members.get("data")?)?)?;
    let count = rows.len();
    let mut by_index = BTreeMap::new();
    for (at, row) in rows.into_iter().enumerate() {
        let index = row.original("index").map_or(Some(at), |index| str::from_utf8(index).ok()?.parse().ok());
        by_index.insert(index.filter(|index| *index < count)?, row);
    }
    let inputs: usize = items.iter().map(|item| item.inputs()).sum();
    if count != inputs || by_index.len() != inputs {
        return None;
    }
    let shared = |name: &&str| Some(format!("\"{name}\":{},", json::utf8(members.original(name)?)?));
    let shared: String = SHARED_MEMBERS.iter().filter_map(shared).collect();
    let mut rows = by_index.into_values();
    let part = |(item, share): (&&BatchItem, &Option<Usage>)| {
        let mut json = format!("{{{shared}\"data\":[").into_bytes();
        for (index, mut row) in rows.by_ref().take(item.inputs()).enumerate() {
            json.extend((index > 0).then_some(b','));
            row.set("index", index.to_string());
            row.write_to(&mut json);
        }
        let usage = share.map(|share| {
            let total = share.input.saturating_add(share.output);
            format!(r#","usage":{{"prompt_tokens":{},"total_tokens":{}}}"#, share.input.0, total.0)
        });
        json.extend(["]", &usage.unwrap_or_default(), "}"].into_iter().flat_map(str::bytes));
        RestBody { pieces: vec![json.into()], json_length: None }
    };
    Some(items.iter().zip(shares).map(part).collect())
}

#[cfg(test)]
mod tests {
    use base::Tokens;
    use serde_json::Value;

    use super::*;

    fn embeddings(body: &'static str) -> Option<BatchItem> {
        BatchItem::read(Operation::Embeddings, Dialect::Openai, &body.into(), None)
    }

    fn tensors(dialect: Dialect, body: &Value) -> Option<BatchItem> {
        let mut body = Bytes::from(body.to_string());
        if dialect.is_grpc() {
            let request = rest::read(InferDirection::Request, &body, None, &mut ClientApi::Openai.losses());
            body = grpc::write(InferDirection::Request, &request.unwrap()).concat().into();
        }
        BatchItem::read(Operation::Infer, dialect, &body, None)
    }

    fn words(id: &str, words: &[&str], width: usize) -> Value {
        json!({"id": id, "inputs": [
            {"name": "w", "datatype": "BYTES", "shape": [words.len()], "data": words},
            {"name": "n", "datatype": "INT8", "shape": [words.len(), width], "data": vec![id.len(); words.len() * width]},
        ]})
    }

    #[test]
    fn embeddings_are_joined_and_each_request_gets_its_own_rows_and_usage() {
        let a = embeddings(r#"{"model":"m","input":"a,]","user":"ann"}"#).unwrap();
        let b = embeddings(r#"{"input":[ "b", "c" ],"model":"m"}"#).unwrap();
        assert_eq!(a.kind(), b.kind());
        assert_eq!(join(&[&a, &b]).unwrap().pieces, [r#"{"model":"m","input":["a,]", "b", "c" ]}"#]);
        let shares = [Some(Usage::of_text(Tokens(2), Tokens(0))), None];
        let respond = |rows: &str| {
            let body =
                format!(r#"{{"model":"m","echo":"a b c","data":[{rows}],"usage":{{"prompt_tokens":9}}}}"#);
            split(&[&a, &b], (&body.into(), None), &shares)
        };
        let parts =
            respond(r#"{"index":0,"embedding":[0.10]},{"index":1,"embedding":[2]},{"embedding":"AA=="}"#)
                .unwrap();
        let own = r#"{"model":"m","data":[{"index":0,"embedding":[0.10]}],"usage":{"prompt_tokens":2,"total_tokens":2}}"#;
        assert_eq!(parts[0].pieces, [own]);
        assert_eq!(
            parts[1].pieces,
            [r#"{"model":"m","data":[{"index":0,"embedding":[2]},{"embedding":"AA==","index":1}]}"#]
        );
        let unordered = respond(r#"{"index":2},{"index":0,"embedding":[0.10]},{"index":1}"#).unwrap();
        assert_eq!(unordered[0].pieces, [own]);
        assert!(respond(r#"{"index":1},{"index":2},{"index":3}"#).is_none());
        assert!(respond(r#"{"index":0},{"index":1}"#).is_none());
        assert!(respond(r#"{"index":0},{"index":0},{"index":2}"#).is_none());
    }

    #[test]
    fn requests_that_differ_in_more_than_their_inputs_are_of_different_kinds() {
        let text = embeddings(r#"{"input":"a"}"#).unwrap();
        for other in [r#"{"input":"a","dimensions":2}"#, r#"{"input":[1,2]}"#, r#"{"input":"a","x":null}"#] {
            assert_ne!(text.kind(), embeddings(other).unwrap().kind(), "{other}");
        }
        let one = embeddings(r#"{"input":[1,2]}"#).unwrap();
        let two = embeddings(r#"{"input":[[3],[4]]}"#).unwrap();
        assert_eq!(join(&[&one, &two]).unwrap().pieces, [r#"{"input":[[1,2],[3],[4]]}"#]);
        for alone in
            [r#"{"input":[]}"#, r#"{"input":["a",1]}"#, r#"{"input":7}"#, r#"{"input":[{"image":"x"}]}"#]
        {
            assert!(embeddings(alone).is_none(), "{alone}");
        }
        let item = |body: &Value| tensors(Dialect::Triton, body);
        assert_ne!(
            item(&words("a", &["x"], 1)).unwrap().kind(),
            item(&words("a", &["x"], 2)).unwrap().kind()
        );
        let mut stateful = words("a", &["x"], 1);
        stateful["parameters"] = json!({"sequence_id": 7});
        assert!(item(&stateful).is_none());
    }

    #[test]
    fn the_parameters_of_a_batchs_response_reach_no_request() {
        let a = words("a", &["x"], 1);
        let b = words("b", &["secret"], 1);
        let a = tensors(Dialect::Kserve, &a).unwrap();
        let b = tensors(Dialect::Kserve, &b).unwrap();
        let parameters = json!({"content_type": "np", "longest": "secret"});
        let output =
            json!({"name": "y", "datatype": "INT8", "shape": [2], "data": [1, 6], "parameters": parameters});
        let body = json!({"parameters": parameters, "outputs": [output]}).to_string();
        let parts = split(&[&a, &b], (&body.into(), None), &[None; 2]).unwrap();
        let own: Value = serde_json::from_slice(&parts[0].pieces.concat()).unwrap();
        for parameters in [&own["parameters"], &own["outputs"][0]["parameters"]] {
            assert_eq!(parameters, &json!({"content_type": "np"}));
        }
    }

    #[test]
    fn tensors_are_joined_and_split_by_rows_in_every_encoding() {
        for dialect in [Dialect::Kserve, Dialect::Triton, Dialect::KserveGrpc] {
            let read = |side, body: &RestBody| {
                let bytes = body.pieces.concat().into();
                let length = body.json_length.map(|len| len.to_string());
                let mut losses = ClientApi::Openai.losses();
                let rest = rest::read(side, &bytes, length.as_ref().map(String::as_bytes), &mut losses);
                if dialect.is_grpc() { grpc::read(side, &bytes) } else { rest }.unwrap()
            };
            let a = tensors(dialect, &words("a", &["x", "yy"], 2)).unwrap();
            let b = tensors(dialect, &words("bb", &["z"], 2)).unwrap();
            let joined = read(InferDirection::Request, &join(&[&a, &b]).unwrap());
            assert_eq!(joined.to_json_by_name().unwrap(), r#"{"n":[1,1,1,1,2,2],"w":["x","yy","z"]}"#);
            let echo = InferMessage { tensors: joined.tensors, ..InferMessage::default() };
            let pieces = if dialect.is_grpc() {
                grpc::write(InferDirection::Response, &echo)
            } else {
                rest::write_response(&echo, &echo).unwrap().pieces
            };
            let body = Bytes::from(pieces.concat());
            let parts = split(&[&a, &b], (&body, None), &[None; 2]).unwrap();
            let parts = parts.iter().map(|part| read(InferDirection::Response, part));
            let parts: Vec<_> =
                parts.map(|part| format!("{} {}", part.id, part.to_json_by_name().unwrap())).collect();
            assert_eq!(parts, [r#"a {"n":[1,1,1,1],"w":["x","yy"]}"#, r#"bb {"n":[2,2],"w":["z"]}"#]);
            assert!(split(&[&b, &b], (&body, None), &[None; 2]).is_none());
            assert!(split(&[&a, &a], (&body, None), &[None; 2]).is_none());
        }
    }
}
