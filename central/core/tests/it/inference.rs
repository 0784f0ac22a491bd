//! Tensor mappings and batching in configuration files.

use std::collections::BTreeSet;

use central_core::yaml::{self, SourceFile};
use wire::catalog::policy::inference::Batching;
use wire::catalog::{Catalog, Change};
use wire::codec::required_level;

use crate::files::applied;

const TEXT: &str = "models:
  - name: asr
    dialect: triton
    operations: [transcriptions, infer]
    price: {input: 100}
    audio: {tokens_per_s: 1}
    max_audio_s: 600
    schema:
      wav: {sample: f32, rate: 16000, channels: 1}
      inputs:
        - {name: PCM, datatype: FP32, shape: [1, -1]}
        - {name: LEN, datatype: INT32, shape: [1]}
        - {name: BEAM, datatype: INT8, shape: [1]}
        - {name: LANG, datatype: BYTES, shape: [1]}
      outputs: [{name: T, datatype: BYTES, shape: [-1]}, {name: S, datatype: INT64, shape: [-1]}]
    tensors:
      inputs: {PCM: samples, LEN: sample_count, BEAM: {value: 5}, LANG: {parameter: language, default: en}}
      outputs: {segment_text: T, segment_start: {tensor: S, format: milliseconds}, segment_end: S}
    replicas: [{name: a, region: eu, url: 'http://a'}]
  - {name: e, operations: [embeddings], batching: {max_wait_ms: 5}, replicas: [{name: a, region: eu, url: 'http://a'}]}";

/// The errors of the parser, or else the problems that `plan` finds.
fn problems(text: &str) -> String {
    let source = SourceFile { name: "f".into(), text: text.to_owned() };
    let mut catalog = Catalog::default();
    match yaml::read(&[source], &catalog, &BTreeSet::new(), &|_secret| base::KeyHash([0; 32])) {
        Ok(parsed) => parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object))),
        Err(errors) => return format!("{errors:?}"),
    }
    format!("{:?}", central_core::catalog::check(&catalog))
}

#[test]
fn the_settings_are_read_and_exported() {
    assert_eq!(problems(TEXT), "[]");
    let catalog = applied(&Catalog::default(), TEXT);
    crate::files::assert_survives_export(&catalog);
    let asr = &catalog.models["asr"];
    let embeddings = &catalog.models["e"];
    assert_eq!(asr.policy.inference.max_audio_ms, Some(600_000));
    assert_eq!(
        embeddings.policy.inference.batching,
        Some(Batching { max_requests: 32, max_inputs: 32, max_wait_ms: 5 })
    );
    assert_eq!([required_level(asr), required_level(embeddings)], [Ok(2), Ok(3)]);
}

#[test]
fn a_mapping_that_cannot_work_is_refused_with_its_fix() {
    for (right, wrong, told) in [
        ("PCM: samples", "PCM: sample", "must be bytes, samples"),
        ("PCM: samples", "PMC: samples", "PMC is not in `schema.inputs`, which has [PCM, LEN, BEAM, LANG]"),
        ("PCM: samples", "PCM: bytes", "a WAV file does not fit"),
        ("LEN: sample_count, ", "", "lacks LEN"),
        ("LEN: sample_count", "LEN: samples", "has 2 tensors from"),
        ("sample: f32", "sample: s16", "s16 for INT16"),
        ("channels: 1", "channels: 2", "set to 1 or to the last dimension"),
        ("      wav: {sample: f32, rate: 16000, channels: 1}\n", "", "is required to transcribe"),
        ("value: 5", "value: 500", "the value does not fit the model's tensor BEAM"),
        ("default: en", "default: [en, de]", "the default does not fit"),
        ("parameter: language", "parameter: model", "has another meaning"),
        (", segment_end: S", "", "map all three"),
        ("segment_end: S", "segment_end: T", "needs numbers"),
        ("segment_text: T", "txt: T", "is not part of a transcript"),
        ("format: milliseconds", "format: json", "needs one element of BYTES"),
        ("dialect: triton", "dialect: kserve", "needs binary tensors"),
        ("dialect: triton", "dialect: openai", "needs `dialect: kserve`"),
        ("    audio: {tokens_per_s: 1}\n", "", "needs `tokens_per_s`"),
        ("max_audio_s: 600", "batching: {}", "does not apply to a model that transcribes"),
        ("max_wait_ms: 5", "max_wait_ms: 51", "must be from 1 to 50"),
        ("[embeddings]", "[rerank]", "applies to `embeddings` and `infer`"),
        ("operations: [embeddings]", "dialect: triton", "-1 as its first dimension"),
    ] {
        let problems = problems(&TEXT.replace(right, wrong));
        assert!(problems.contains(told), "{wrong}: {problems}");
    }
}
