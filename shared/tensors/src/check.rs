//! Checks a model's `tensors` against its schema, dialect and operations, so that a mistake is found at `plan`.

use serde_json::Value;
use wire::catalog::policy::inference::{InputSource, OutputBinding, OutputFormat, TensorMapping};
use wire::catalog::schema::{Datatype, SampleFormat, TensorSpec};
use wire::catalog::{Dialect, Model};

use crate::transcript::{OTHER_FIELDS, SEGMENT_FIELDS, WORD_FIELDS};
use crate::values::{self, describe};

/// The names that a request uses for other things than parameters.
const RESERVED_PARAMETERS: [&str; 3] = ["model", "file", "debug"];

/// Returns the field and the message of each problem.
pub fn check_mapping(model: &Model, mapping: &TensorMapping) -> Vec<(String, String)> {
    let schema = &model.schema;
    let mut problems = Vec::new();
    for binding in &mapping.inputs {
        let problem = match find(&schema.inputs, &binding.tensor, "inputs") {
            Ok(spec) => input_problem(model, spec, &binding.source),
            Err(undeclared) => Some(undeclared),
        };
        problems.extend(problem.map(|problem| (format!("tensors.inputs.{}", binding.tensor), problem)));
    }
    let is_unbound =
        |spec: &&TensorSpec| !spec.optional && mapping.inputs.iter().all(|one| one.tensor != spec.name);
    for spec in schema.inputs.iter().filter(is_unbound) {
        problems.push(("tensors.inputs".to_owned(), format!("lacks {}; give it a source", spec.name)));
    }
    let transcribes = model.operations.iter().any(|operation| operation.takes_audio());
    let contents = mapping.inputs.iter().filter(|binding| binding.source.is_content()).count();
    if contents > 1 || (contents == 0 && (transcribes || schema.wav.is_some())) {
        let problem =
            format!("has {contents} tensors from `bytes` or `samples`; give the request's content to one");
        problems.push(("tensors.inputs".to_owned(), problem));
    }
    for binding in &mapping.outputs {
        let problem = match find(&schema.outputs, &binding.tensor, "outputs") {
            Ok(spec) => {
                output_problem(binding, spec).or_else(|| transcribes.then(|| field_problem(binding, spec))?)
            }
            Err(undeclared) => Some(undeclared),
        };
        problems.extend(problem.map(|problem| (format!("tensors.outputs.{}", binding.field), problem)));
    }
    if transcribes {
        problems.extend(transcript_problem(mapping).map(|problem| ("tensors.outputs".to_owned(), problem)));
    }
    if transcribes && schema.wav.is_none() {
        let problem = "is required to transcribe with `tensors`; state the audio format that the model takes";
        problems.push(("schema.wav".to_owned(), problem.to_owned()));
    }
    problems
}

fn find<'a>(declared: &'a [TensorSpec], name: &str, side: &str) -> Result<&'a TensorSpec, String> {
    declared.iter().find(|spec| spec.name == name).ok_or_else(|| {
        let names: Vec<_> = declared.iter().map(|spec| spec.name.as_str()).collect();
        format!("{name} is not in `schema.{side}`, which has [{}]; declare it there", names.join(", "))
    })
}

fn input_problem(model: &Model, spec: &TensorSpec, source: &InputSource) -> Option<String> {
    let unfit = |what: &str| format!("{what} does not fit {}", describe(spec));
    let fits = |json: &str| {
        json.parse::<Value>().ok().and_then(|value| values::shape_and_data(spec, value)).is_some()
    };
    let is_single = values::fill_shape(&spec.shape, 1).is_some();
    match (source, model.schema.wav) {
        (InputSource::Bytes | InputSource::Samples, _) if model.dialect == Dialect::Kserve => Some(
            "needs binary tensors, which `dialect: kserve` lacks; use `triton` or `kserve-grpc`".to_owned(),
        ),
        (InputSource::Samples | InputSource::SampleCount | InputSource::SampleRate, None) => {
            Some("needs `schema.wav`; state the audio format that the model takes".to_owned())
        }
        (InputSource::Bytes, _) if spec.datatype == Datatype::Bytes => {
            (!is_single).then(|| unfit("one file"))
        }
        (InputSource::Bytes, Some(_wav)) => (spec.datatype != Datatype::Uint8 || !spec.shape.contains(&-1))
            .then(|| unfit("a WAV file") + "; use `samples`"),
        (InputSource::Bytes, None) => None,
        (InputSource::Samples, Some(wav)) if sample_datatype(wav.sample) != Some(spec.datatype) => Some(
            unfit("`schema.wav.sample`")
                + "; use u8 for UINT8, s16 for INT16, s32 for INT32, f32 for FP32 or f64 for FP64",
        ),
        (InputSource::Samples, Some(wav)) => {
            let has_channels = wav
                .channels
                .is_some_and(|channels| channels == 1 || spec.shape.last() == Some(&channels.into()));
            (!has_channels || !spec.shape.contains(&-1)).then(|| {
                "needs a dimension of -1, and `schema.wav.channels` set to 1 or to the last dimension"
                    .to_owned()
            })
        }
        (InputSource::SampleCount | InputSource::SampleRate, Some(_wav)) => {
            (!fits("1000000")).then(|| unfit("one large number"))
        }
        (InputSource::Parameter { name, .. }, _) if RESERVED_PARAMETERS.contains(&name.as_str()) => {
            Some(format!("`{name}` has another meaning in a request; choose another name for the parameter"))
        }
        (InputSource::Parameter { default, .. }, _) => {
            default.as_ref().filter(|json| !fits(json)).map(|_json| unfit("the default"))
        }
        (InputSource::Constant(json), _) => (!fits(json)).then(|| unfit("the value")),
    }
}

const fn sample_datatype(sample: SampleFormat) -> Option<Datatype> {
    match sample {
        SampleFormat::U8 => Some(Datatype::Uint8),
        SampleFormat::S16 => Some(Datatype::Int16),
        SampleFormat::S24 => None,
        SampleFormat::S32 => Some(Datatype::Int32),
        SampleFormat::F32 => Some(Datatype::Fp32),
        SampleFormat::F64 => Some(Datatype::Fp64),
    }
}

fn output_problem(binding: &OutputBinding, spec: &TensorSpec) -> Option<String> {
    let is_text = spec.datatype == Datatype::Bytes;
    let is_single = values::fill_shape(&spec.shape, 1).is_some();
    let needs = match binding.format {
        OutputFormat::Scalar if !is_single => "one element",
        OutputFormat::Json if !(is_text && is_single) => "one element of BYTES",
        OutputFormat::Base64 if is_text && !is_single => "numbers, or one element of BYTES",
        OutputFormat::Milliseconds if is_text || spec.datatype == Datatype::Bool => "numbers",
        _fitting => return None,
    };
    Some(format!("has a `format` that needs {needs}, unlike {}", describe(spec)))
}

/// Checks one output of a model that transcribes.
fn field_problem(binding: &OutputBinding, spec: &TensorSpec) -> Option<String> {
    let field = binding.field.as_str();
    let known = [OTHER_FIELDS, SEGMENT_FIELDS, WORD_FIELDS].concat();
    let is_time = field.ends_with("_start") || field.ends_with("_end");
    if !known.contains(&field) {
        Some(format!("is not part of a transcript; expected one of {}", known.join(", ")))
    } else if field == "segments" && binding.format != OutputFormat::Json {
        Some("needs `format: json`; for separate tensors, use `segment_text`, `segment_start` and `segment_end`".to_owned())
    } else if is_time == (spec.datatype == Datatype::Bytes) && binding.format != OutputFormat::Json {
        Some(format!("needs {}, unlike {}", if is_time { "numbers" } else { "BYTES" }, describe(spec)))
    } else {
        None
    }
}

fn transcript_problem(mapping: &TensorMapping) -> Option<String> {
    let has = |field: &str| mapping.outputs.iter().any(|binding| binding.field == field);
    let is_partial = |fields: &[&str; 3]| matches!(fields.iter().filter(|field| has(field)).count(), 1 | 2);
    match [SEGMENT_FIELDS, WORD_FIELDS].into_iter().find(is_partial) {
        Some(fields) => Some(format!("has only some of {}; map all three", fields.join(", "))),
        None => (!["text", "segments", "segment_text"].into_iter().any(has))
            .then(|| "has no transcript; map `text`, `segments` or `segment_text`".to_owned()),
    }
}
