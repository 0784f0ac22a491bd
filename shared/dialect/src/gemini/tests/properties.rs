//! Property tests over calls, responses and bodies.

use std::collections::BTreeSet;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, json};

use super::*;
use crate::canon::{
    ApiFeature, ChatChoice, ChatRole, ChatTurn, ContentPart, FeatureSupport, Media, MediaKind, MediaSource,
    ReasoningConfig, ReportedUsage, ResponseFormat, SamplingParams, Schema, StopReason, ToolCall, ToolChoice,
    ToolDefinition, ToolResult, response_to_events,
};
use crate::openai::{BadResponseError, UpstreamError};

fn words() -> impl Strategy<Value = String> {
    "[a-zA-Z0-9 \\n\"\\\\\u{e9}\u{8a9e}]{1,12}"
}

fn name() -> impl Strategy<Value = String> {
    "[a-z][a-z_]{0,6}"
}

fn object() -> impl Strategy<Value = Map<String, Value>> {
    let leaf =
        prop_oneof![any::<i32>().prop_map(Value::from), words().prop_map(Value::from), Just(json!(true))];
    proptest::collection::btree_map(name(), leaf, 0..3).prop_map(|fields| fields.into_iter().collect())
}

fn media() -> impl Strategy<Value = ContentPart> {
    const KINDS: [(MediaKind, &str); 3] = [
        (MediaKind::Image, "image/webp"),
        (MediaKind::Audio, "audio/wav"),
        (MediaKind::File, "application/pdf"),
    ];
    let source = prop_oneof![
        vec(any::<u8>(), 0..9).prop_map(|bytes| MediaSource::Bytes(bytes.into())),
        Just(MediaSource::Url("https://example.com/a".to_owned())),
    ];
    let data =
        (select(&KINDS[..]), source).prop_map(|((kind, media_type), source)| (kind, media_type, source));
    let text = words().prop_map(|text| (MediaKind::File, "text/plain", MediaSource::Text(text)));
    prop_oneof![data, text].prop_map(|(kind, media_type, source)| {
        let media_type = Some(media_type.to_owned());
        ContentPart::Media(Media { kind, source, media_type, name: None, detail: None, cache: false })
    })
}

fn thought() -> impl Strategy<Value = ContentPart> {
    prop_oneof![
        (words(), option::of(name()))
            .prop_map(|(text, signature)| ContentPart::Reasoning { text, signature }),
        name().prop_map(|thought_signature| ContentPart::Reasoning {
            text: String::new(),
            signature: Some(thought_signature)
        }),
    ]
}

fn text() -> impl Strategy<Value = ContentPart> {
    words().prop_map(ContentPart::text)
}

fn called() -> impl Strategy<Value = (String, String, Option<String>, String, Option<bool>)> {
    let arguments = object().prop_map(|fields| Value::Object(fields).to_string());
    (name(), arguments, option::of(name()), words(), option::of(Just(true)))
}

/// One exchange: user input, model output, and tool calls with their results.
fn exchange() -> impl Strategy<Value = Vec<ChatTurn>> {
    let asked = vec(prop_oneof![text(), media()], 1..3);
    let said = vec(prop_oneof![text(), thought()], 1..4);
    (asked, said, vec(called(), 0..3)).prop_map(|(asked, mut said, calls)| {
        let mut results = Vec::new();
        for (name, arguments, signature, given, failed) in calls {
            // Ids are assigned once the whole conversation is known.
            let call = ToolCall { id: String::new(), name: name.clone(), arguments, signature, cache: false };
            said.push(ContentPart::ToolCall(call));
            let parts = vec![ContentPart::text(given)];
            results.push(ContentPart::ToolResult(ToolResult {
                id: String::new(),
                name,
                parts,
                failed,
                cache: false,
            }));
        }
        results.extend(asked);
        let turn = |role, parts| ChatTurn { role, name: None, parts };
        vec![turn(ChatRole::Assistant, said), turn(ChatRole::User, results)]
    })
}

fn conversation() -> impl Strategy<Value = Vec<ChatTurn>> {
    vec(exchange(), 1..3).prop_map(|exchanges| {
        let mut turns: Vec<_> = exchanges.into_iter().flatten().collect();
        for (number, pair) in turns.chunks_mut(2).enumerate() {
            for turn in pair {
                let mut next = 0;
                for part in &mut turn.parts {
                    if let ContentPart::ToolCall(ToolCall { id, .. })
                    | ContentPart::ToolResult(ToolResult { id, .. }) = part
                    {
                        *id = format!("id-{number}-{next}");
                        next += 1;
                    }
                }
            }
        }
        turns
    })
}

fn tools() -> impl Strategy<Value = (Vec<ToolDefinition>, Option<ToolChoice>)> {
    let tool = (name(), option::of(words()), option::of(object())).prop_map(|(name, description, schema)| {
        ToolDefinition {
            name,
            description,
            schema: schema.map(|fields| Value::Object(fields).into()),
            strict: None,
            cache: false,
        }
    });
    let choice = prop_oneof![
        Just(ToolChoice::Auto),
        Just(ToolChoice::None),
        Just(ToolChoice::Any),
        vec(name(), 1..3).prop_map(ToolChoice::Named),
    ];
    prop_oneof![Just((vec![], None)), (vec(tool, 1..3), option::of(choice))]
}

fn sampling() -> impl Strategy<Value = SamplingParams> {
    let number = || {
        option::of((0_u8..20).prop_map(|tenths| json!(f64::from(tenths) / 10.0).as_number().unwrap().clone()))
    };
    let whole = || option::of((0_u16..99).prop_map(|count| count.into()));
    (number(), number(), whole(), whole(), number(), number()).prop_map(
        |(temperature, top_p, top_k, seed, frequency_penalty, presence_penalty)| SamplingParams {
            temperature,
            top_p,
            top_k,
            seed,
            frequency_penalty,
            presence_penalty,
            ..SamplingParams::default()
        },
    )
}

fn thinking() -> impl Strategy<Value = ReasoningConfig> {
    prop_oneof![
        Just(ReasoningConfig::Off),
        Just(ReasoningConfig::Adaptive),
        (1_u64..9_999).prop_map(ReasoningConfig::Budget)
    ]
}

fn format() -> impl Strategy<Value = ResponseFormat> {
    let schema = object().prop_map(|fields| Schema {
        name: String::new(),
        description: None,
        schema: Value::Object(fields),
        strict: Some(true),
    });
    prop_oneof![
        Just(ResponseFormat::Text),
        Just(ResponseFormat::Json),
        schema.prop_map(ResponseFormat::Schema)
    ]
}

/// Calls that this API can express without loss.
fn sayable() -> impl Strategy<Value = ChatCall> {
    let limits = (option::of(1_u64..9_999), vec(words(), 0..3), 1_u32..4, option::of(0_u8..=20));
    let talk = (vec(text(), 0..2), conversation(), tools());
    (any::<bool>(), talk, limits, sampling(), option::of(thinking()), format()).prop_map(
        |(stream, (system, turns, (tools, tool_choice)), limits, sampling, thinking, format)| {
            let (max_tokens, stops, choice_count, logprobs) = limits;
            ChatCall {
                model: "m".to_owned(),
                stream,
                system,
                turns,
                tools,
                tool_choice,
                max_tokens,
                stops,
                sampling,
                thinking,
                format,
                choice_count,
                logprobs,
                ..ChatCall::default()
            }
        },
    )
}

/// Features that this API drops, added to a call according to the bits of `which`.
const DROPPED: [ApiFeature; 11] = [
    ApiFeature::SpeakerName,
    ApiFeature::ImageDetail,
    ApiFeature::CacheMark,
    ApiFeature::ParallelTools,
    ApiFeature::SealedThought,
    ApiFeature::MinP,
    ApiFeature::RepetitionPenalty,
    ApiFeature::LogitBias,
    ApiFeature::User,
    ApiFeature::Metadata,
    ApiFeature::ServiceTier,
];

fn put(feature: ApiFeature, call: &mut ChatCall) {
    let one = || Some(json!(1).as_number().unwrap().clone());
    match feature {
        ApiFeature::SpeakerName => call.turns[0].name = Some("n".to_owned()),
        ApiFeature::ImageDetail => {
            let source = MediaSource::Bytes(b"\x89PNG"[..].into());
            let kind = MediaKind::Image;
            let detail = Some("low".to_owned());
            let media = Media { kind, source, media_type: None, name: None, detail, cache: false };
            call.turns[1].parts.push(ContentPart::Media(media));
        }
        ApiFeature::CacheMark => {
            call.turns[1].parts.push(ContentPart::Text { text: "x".to_owned(), cache: true });
        }
        ApiFeature::ParallelTools => {
            let tool = ToolDefinition {
                name: "t".to_owned(),
                description: None,
                schema: None,
                strict: None,
                cache: false,
            };
            call.tools.push(tool);
            call.parallel_tools = Some(false);
        }
        ApiFeature::SealedThought => {
            call.turns[0].parts.push(ContentPart::EncryptedReasoning { data: "d".to_owned() });
        }
        ApiFeature::MinP => call.sampling.min_p = one(),
        ApiFeature::RepetitionPenalty => call.sampling.repetition_penalty = one(),
        ApiFeature::LogitBias => call.sampling.logit_bias = Map::from_iter([("1".to_owned(), json!(2))]),
        ApiFeature::User => call.user = Some("u".to_owned()),
        ApiFeature::Metadata => call.metadata = Map::from_iter([("k".to_owned(), json!("v"))]),
        ApiFeature::ServiceTier => call.service_tier = Some("flex".to_owned()),
        other => panic!("{other:?} is not dropped"),
    }
}

/// A name for each feature.
fn named(feature: ApiFeature) -> &'static str {
    let place = DROPPED.iter().position(|dropped| *dropped == feature);
    place.map_or("carried", |place| ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10"][place])
}

fn part() -> impl Strategy<Value = ContentPart> {
    let call = called().prop_map(|(name, arguments, signature, id, failed)| {
        // Some models generate invalid arguments.
        let arguments =
            if failed.is_some() && signature.is_none() { "{\"a\":".to_owned() } else { arguments };
        ContentPart::ToolCall(ToolCall { id, name, arguments, signature, cache: false })
    });
    let refusal = words().prop_map(|text| ContentPart::Refusal { text });
    let sealed = words().prop_map(|data| ContentPart::EncryptedReasoning { data });
    prop_oneof![3 => text(), 3 => thought(), 2 => call, 1 => refusal, 1 => sealed]
}

fn stop() -> impl Strategy<Value = StopReason> {
    let other = prop_oneof![Just("RECITATION".to_owned()), name()];
    let plain = [
        StopReason::End,
        StopReason::Sequence(None),
        StopReason::Length,
        StopReason::ContextWindow,
        StopReason::ToolCalls,
        StopReason::ContentFilter,
        StopReason::Pause,
    ];
    prop_oneof![select(plain.to_vec()), other.prop_map(StopReason::Other)]
}

fn usage() -> impl Strategy<Value = ReportedUsage> {
    (0_u64..99, 0_u64..99, option::of(0_u64..9), option::of(0_u64..9)).prop_map(
        |(input, output, cached, thinking)| ReportedUsage {
            input,
            cached: cached.map(|cached| cached.min(input)),
            output,
            thinking: thinking.map(|thinking| thinking.min(output)),
            ..ReportedUsage::default()
        },
    )
}

fn answer() -> impl Strategy<Value = ChatResponse> {
    let logprobs = json!({"content": [{"token": "a", "logprob": -0.5, "bytes": [97], "top_logprobs": []}], "refusal": null});
    let choice = (vec(part(), 0..5), stop(), option::of(Just(logprobs)))
        .prop_map(|(parts, stop, logprobs)| ChatChoice { parts, stop: Some(stop), logprobs });
    (vec(choice, 1..3), option::of(usage())).prop_map(|(choices, usage)| ChatResponse {
        id: "r".to_owned(),
        model: "g".to_owned(),
        choices,
        usage,
        ..ChatResponse::default()
    })
}

/// Any JSON, with names that readers look for.
fn anything() -> impl Strategy<Value = Value> {
    const NAMES: [&str; 36] = [
        "contents",
        "parts",
        "role",
        "text",
        "thought",
        "thoughtSignature",
        "functionCall",
        "functionResponse",
        "name",
        "args",
        "response",
        "inlineData",
        "fileData",
        "mimeType",
        "data",
        "fileUri",
        "tools",
        "functionDeclarations",
        "parameters",
        "type",
        "properties",
        "items",
        "anyOf",
        "$ref",
        "enum",
        "generationConfig",
        "thinkingConfig",
        "candidates",
        "content",
        "finishReason",
        "usageMetadata",
        "promptTokenCount",
        "error",
        "details",
        "requests",
        "embedding",
    ];
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        select(&["", "user", "model", "OBJECT", "string", "#", "AAAA", "STOP"][..]).prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 48, 6, |inner| {
        let fields = vec((select(&NAMES[..]), inner.clone()), 0..6);
        prop_oneof![
            1 => vec(inner, 0..4).prop_map(Value::from),
            3 => fields.prop_map(|fields| {
                fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>().into()
            }),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn what_this_api_can_say_comes_back(call in sayable()) {
        let target = GeminiModelProfile { family: ModelFamily::Budgets, ..GeminiModelProfile::default() };
        let mut losses = LossReport::new(field_path);
        let body = write_call(&call, target, &mut losses).unwrap();
        prop_assert!(losses.is_empty(), "{:?}", losses.listed());
        let again = read_call("m", call.stream, &body, &mut losses).unwrap();
        prop_assert!(losses.is_empty(), "{:?}", losses.listed());
        prop_assert_eq!(again, call);
    }

    #[test]
    fn what_is_dropped_is_told(call in sayable(), which in 0_u16..1 << DROPPED.len()) {
        let mut call = call;
        let mut expected = BTreeSet::new();
        for (bit, feature) in DROPPED.into_iter().enumerate().filter(|(bit, _facet)| which & (1 << bit) != 0) {
            assert!(matches!(feature_support(feature), FeatureSupport::Dropped(_)), "{bit}");
            put(feature, &mut call);
            expected.insert(named(feature));
        }
        let mut losses = LossReport::new(named);
        write_call(&call, GeminiModelProfile::default(), &mut losses).unwrap();
        let told: BTreeSet<_> = losses.listed().iter().map(|loss| loss.path.as_str()).collect();
        prop_assert_eq!(told, expected);
    }

    #[test]
    fn a_stream_says_what_the_whole_says(answer in answer()) {
        let whole = read_response(&write_response(&answer, &STAMP)).unwrap();
        let events = response_to_events(&answer);
        let sse = told(&events, ResponseFraming::Sse);
        prop_assert_eq!(&gathered(events_of([&sse[..]]).unwrap()), &whole);
        let array = told(&events, ResponseFraming::Array);
        prop_assert_eq!(&gathered(events_of_array([&array[..]]).unwrap()), &whole);
        // A parsed response survives a round trip.
        prop_assert_eq!(read_response(&write_response(&whole, &STAMP)).unwrap(), whole);
    }

    #[test]
    fn nothing_panics(value in anything()) {
        let body = value.to_string();
        let body = body.as_bytes();
        let mut losses = LossReport::new(field_path);
        if let Ok(call) = read_call("m", false, body, &mut losses) {
            for schemas in [SchemaForm::Json, SchemaForm::Subset] {
                let _written = write_call(&call, GeminiModelProfile { schemas, ..GeminiModelProfile::default() }, &mut losses);
            }
        }
        let _counted = read_count("m", body, &mut losses);
        for batch in [EmbedMethod::Single, EmbedMethod::Batch] {
            let _embed = read_embeddings_call("m", batch, body, &mut losses);
        }
        let _vectors = read_embeddings(body);
        let _error = upstream_error(body);
        let _retry = retry_after(body);
        let whole = read_response(body);
        let mut events = Vec::new();
        let mut reader = GeminiStreamReader::default();
        let streamed = reader.read(None, body, &mut events).and_then(|()| reader.close(&mut events));
        match (whole, streamed) {
            (Ok(answer), Ok(())) => {
                prop_assert_eq!(answer.choices.len(), gathered(events).choices.len());
            }
            (Err(BadResponseError::Error(whole)), Err(StreamReadError::Error(UpstreamError { message, .. }))) => {
                prop_assert_eq!(whole.message, message);
            }
            (Err(BadResponseError::Error(_)), other) => prop_assert!(false, "{:?}", other),
            (Ok(_) | Err(BadResponseError::Malformed | BadResponseError::Empty), _cut_or_malformed) => {}
        }
        for schema in [schema::from_subset(value.clone(), "p", &mut losses), Ok(value)].into_iter().flatten() {
            let _subset = schema::to_subset(&schema, "p", &mut losses);
        }
    }
}
