//! Joins inference requests along their first dimension, and splits the response by the same rows.

use bytes::Bytes;
use tensors::elements;

use super::{InferMessage, InferTensor};

/// The parameter of a response that each request gets: the codec, for MLServer's clients. Any other could describe
/// another request's input.
const SHARED_PARAMETER: &str = "content_type";

impl InferMessage {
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
