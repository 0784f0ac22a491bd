//! KServe V2, the Open Inference Protocol, with Triton's binary tensors and streams. [`rest`] and [`grpc`] read and
//! write a common [`InferMessage`]. Binary tensors are zero-copy slices of the body.

pub mod grpc;
pub mod mapping;
pub mod proto;
pub mod rest;

use std::collections::BTreeMap;

use bytes::Bytes;
use tensors::elements;
use wire::catalog::schema::{self, Datatype};

use crate::canon::ConversionError;

pub use proto::{Choice, InferParameter, RequestedOutput};

/// Maximum number of tensors per message.
const MAX_TENSORS: usize = 1_024;
/// The parameter of a response that each request gets: the codec, for MLServer's clients. Any other could describe
/// another request's input.
const SHARED_PARAMETER: &str = "content_type";

/// Parameters by their names.
pub type InferParameters = BTreeMap<String, InferParameter>;

/// The direction of an inference message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InferDirection {
    /// To the model.
    Request,
    /// From the model.
    Response,
}

/// An inference request or response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InferMessage {
    /// The model name. Empty in REST requests, which have it in the path.
    pub model: String,
    /// The model version; empty lets the server choose.
    pub version: String,
    /// The client's request id.
    pub id: String,
    /// Message-level parameters.
    pub parameters: InferParameters,
    /// Inputs or outputs.
    pub tensors: Vec<InferTensor>,
    /// The outputs that a request asks for; empty means all.
    pub requested_outputs: Vec<RequestedOutput>,
}

/// A tensor whose data length matches its shape.
#[derive(Clone, Debug, PartialEq)]
pub struct InferTensor {
    name: String,
    datatype: Datatype,
    shape: Vec<i64>,
    parameters: InferParameters,
    /// Row-major and little-endian. Each `BYTES` element has a four-byte length prefix.
    data: Bytes,
}

impl InferDirection {
    const fn field(self) -> &'static str {
        match self {
            Self::Request => "inputs",
            Self::Response => "outputs",
        }
    }

    fn tensor_error(self, at: usize, what: impl Into<String>) -> ConversionError {
        ConversionError::new(format!("{}[{at}]", self.field()), what)
    }
}

impl InferMessage {
    /// Checks the tensors against those that the model declares, if any.
    ///
    /// # Errors
    /// [`ConversionError`] names the tensor and what the model expects.
    pub fn check_against(
        &self,
        side: InferDirection,
        declared: &[schema::TensorSpec],
    ) -> Result<(), ConversionError> {
        if declared.is_empty() {
            return Ok(());
        }
        for (at, tensor) in self.tensors.iter().enumerate() {
            let Some(own) = declared.iter().find(|own| own.name == tensor.name) else {
                let names: Vec<_> = declared.iter().map(|own| own.name.as_str()).collect();
                return Err(
                    side.tensor_error(at, format!("is not one of the model's tensors: {}", names.join(", ")))
                );
            };
            let fits = own.shape.len() == tensor.shape.len()
                && own.shape.iter().zip(&tensor.shape).all(|(own, size)| *own == -1 || own == size);
            if !fits || own.datatype != tensor.datatype {
                let has = tensor.datatype.as_str();
                let wants = own.datatype.as_str();
                return Err(side.tensor_error(
                    at,
                    format!(
                        "is {has} {:?}, and the model's {} is {wants} {:?}",
                        tensor.shape, own.name, own.shape
                    ),
                ));
            }
        }
        let lacks = |own: &&schema::TensorSpec| {
            side == InferDirection::Request
                && !own.optional
                && self.tensors.iter().all(|tensor| tensor.name != own.name)
        };
        declared
            .iter()
            .find(lacks)
            .map_or(Ok(()), |own| Err(ConversionError::new("inputs", format!("lacks {}; add it", own.name))))
    }

    /// Returns the tensors as a JSON object of flat arrays keyed by name, which is the form that mappings point into.
    pub fn to_json_by_name(&self) -> Option<String> {
        let member = |tensor: &InferTensor| {
            Some(format!(
                "{}:{}",
                serde_json::json!(tensor.name),
                elements::to_json(tensor.datatype, &tensor.data)?
            ))
        };
        Some(format!("{{{}}}", self.tensors.iter().map(member).collect::<Option<Vec<_>>>()?.join(",")))
    }

    /// The elements of `BYTES` tensors that are text.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let of_bytes = self.tensors.iter().filter(|tensor| tensor.datatype == Datatype::Bytes);
        of_bytes
            .flat_map(|tensor| {
                elements::split_elements(tensor.datatype, &tensor.data).map_while(|element| element)
            })
            .filter_map(|element| str::from_utf8(element).ok())
    }

    /// Whether a message-level parameter is `true`.
    pub fn flag(&self, name: &str) -> bool {
        flag(&self.parameters, name) == Some(true)
    }

    /// The size in bytes of each tensor's data, if the last has `following` more bytes than it holds.
    fn data_lens(&self, following: u64) -> impl Iterator<Item = u64> {
        let len = move |(at, tensor): (usize, &InferTensor)| {
            tensor.data.len() as u64 + if at + 1 == self.tensors.len() { following } else { 0 }
        };
        self.tensors.iter().enumerate().map(len)
    }

    /// Rejects shared memory parameters, because a server's shared memory is not isolated between tenants.
    fn validate(self) -> Result<Self, ConversionError> {
        let mut all = self
            .tensors
            .iter()
            .map(|one| &one.parameters)
            .chain(self.requested_outputs.iter().map(|one| &one.parameters));
        if all.any(|parameters| parameters.contains_key("shared_memory_region")) {
            return Err(ConversionError::new(
                "shared_memory_region",
                "is not supported over a network; send the tensors inline",
            ));
        }
        Ok(self)
    }

    /// The first dimension that all tensors share; `None` if the request cannot be joined with others.
    pub fn rows(&self) -> Option<usize> {
        let rows = *self.tensors.first()?.shape.first()?;
        let is_joinable = self.tensors.iter().all(|tensor| tensor.shape.first() == Some(&rows))
            && !self.parameters.keys().any(|name| name.starts_with("sequence_"));
        usize::try_from(rows).ok().filter(|rows| is_joinable && *rows > 0)
    }

    /// The request without its id, its rows and its choice of encoding. Requests can be joined if these are equal.
    pub fn without_rows(&self) -> Self {
        let mut empty = Self { id: String::new(), ..self.clone().without_rest_params() };
        empty.tensors.sort_by(|a, b| a.name.cmp(&b.name));
        for tensor in &mut empty.tensors {
            tensor.shape.first_mut().into_iter().for_each(|rows| *rows = 0);
            tensor.data = Bytes::new();
        }
        empty
    }

    /// Appends the rows of `requests` to their common form [without rows](Self::without_rows).
    pub fn with_rows_of(mut self, requests: &[&Self]) -> Option<Self> {
        for joined in &mut self.tensors {
            let mut data = Vec::new();
            for request in requests {
                let own = request.tensors.iter().find(|tensor| tensor.name == joined.name)?;
                let rows = joined.shape.first_mut()?;
                *rows = rows.checked_add(*own.shape.first()?)?;
                data.extend_from_slice(&own.data);
            }
            joined.data = data.into();
        }
        Some(self)
    }

    /// Splits the response to the joined `requests`. Returns `None` unless every output has exactly their rows.
    pub fn split_rows(mut self, requests: &[&Self]) -> Option<Vec<Self>> {
        let mut remaining = std::mem::take(&mut self.tensors);
        for parameters in
            remaining.iter_mut().map(|tensor| &mut tensor.parameters).chain([&mut self.parameters])
        {
            parameters.retain(|name, _value| name == SHARED_PARAMETER);
        }
        let mut responses = Vec::new();
        for request in requests {
            let rows = request.rows()?;
            let tensors = remaining.iter_mut().map(|tensor| tensor.take_rows(rows)).collect::<Option<_>>()?;
            responses.push(Self { id: request.id.clone(), tensors, ..self.clone() });
        }
        remaining.iter().all(|tensor| tensor.shape.first() == Some(&0)).then_some(responses)
    }
}

impl InferTensor {
    fn validate(self) -> Result<Self, String> {
        elements::check_shape(self.datatype, &self.shape, &self.data).map(|()| self)
    }

    /// Removes the first `rows` and returns them.
    fn take_rows(&mut self, rows: usize) -> Option<Self> {
        let (remaining, row_shape) = self.shape.split_first_mut()?;
        let taken = i64::try_from(rows).ok()?;
        *remaining = remaining.checked_sub(taken).filter(|remaining| *remaining >= 0)?;
        let count =
            row_shape.iter().try_fold(rows, |count, size| count.checked_mul((*size).try_into().ok()?))?;
        let len = match self.datatype.width() {
            Some(width) => count.checked_mul(width)?,
            None => {
                let strings = elements::split_elements(self.datatype, &self.data).take(count);
                strings.map(|element| Some(size_of::<u32>() + element?.len())).sum::<Option<usize>>()?
            }
        };
        let shape = [&[taken], &*row_shape].concat();
        let data = (len <= self.data.len()).then(|| self.data.split_to(len))?;
        Some(Self { shape, data, ..self.clone() })
    }
}

/// Splits `MODEL` or `MODEL:VERSION` into model and version.
pub fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once(':').unwrap_or((name, ""))
}

/// The reverse of [`split_name`].
pub fn join_name(model: &str, version: &str) -> String {
    if version.is_empty() { model.to_owned() } else { format!("{model}:{version}") }
}

fn flag(parameters: &InferParameters, name: &str) -> Option<bool> {
    parameters.get(name).map(|given| *given == InferParameter::from(true))
}

fn datatype(name: &str) -> Result<Datatype, String> {
    let known = Datatype::ALL.into_iter().find(|known| known.as_str() == name);
    known.ok_or_else(|| {
        format!("must have one of the datatypes {}", Datatype::ALL.map(Datatype::as_str).join(", "))
    })
}
