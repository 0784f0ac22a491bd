//! Tests of the units that each service reports, and of unknown counters.

use base::{HostedTool, NanoUsd, Usage};
use serde_json::{Value, json};

use super::*;
use crate::{UpstreamApi, UpstreamStreamMeter};

#[test]
fn each_service_has_its_units_counted_once() {
    // Input, cache reads, cache writes, output, reasoning and searches.
    for (more, expected) in [
        (r#""num_cached_tokens":8"#, [20, 8, 0, 5, 0, 0]),
        (r#""cached_tokens":8,"prompt_tokens_details":{"cached_tokens":0}"#, [20, 8, 0, 5, 0, 0]),
        (r#""cache_read_input_tokens":8,"prompt_tokens_details":{"cached_tokens":8}"#, [20, 8, 0, 5, 0, 0]),
        (
            r#""cache_read_input_tokens":8,"cache_creation_input_tokens":2,"total_tokens":35"#,
            [30, 8, 2, 5, 0, 0],
        ),
        (r#""cache_read_input_tokens":80"#, [100, 80, 0, 5, 0, 0]),
        (r#""reasoning_tokens":3,"total_tokens":25"#, [20, 0, 0, 5, 3, 0]),
        (r#""reasoning_tokens":300,"total_tokens":25"#, [20, 0, 0, 305, 300, 0]),
        (r#""reasoning_tokens":300,"total_tokens":325"#, [20, 0, 0, 305, 300, 0]),
        (r#""reasoning_tokens":3,"citation_tokens":70,"num_search_queries":2"#, [90, 0, 0, 8, 3, 2]),
        (
            r#""server_tool_use_details":{"web_search_requests":2,"tool_calls_executed":2}"#,
            [20, 0, 0, 5, 0, 2],
        ),
    ] {
        let usage = UpstreamApi::Openai.check_response(chat(more).as_bytes()).unwrap().unwrap();
        let read = [
            usage.input.0,
            usage.cached_input.0,
            usage.cache_write.0,
            usage.output.0,
            usage.reasoning.0,
            usage.web_searches.into(),
        ];
        assert_eq!((read, unknown(&chat(more)).len()), (expected, 0), "{more}");
    }
}

#[test]
fn input_audio_is_counted_as_input_whether_or_not_the_prompt_includes_it() {
    // Input, its audio, and output.
    for (more, expected) in [
        (r#""total_tokens":400,"prompt_tokens_details":{"audio_tokens":375}"#, [395, 375, 5]),
        (r#""prompt_tokens_details":{"audio_tokens":375}"#, [395, 375, 5]),
        (r#""total_tokens":400,"prompt_audio_seconds":3"#, [395, 375, 5]),
        (r#""total_tokens":37,"prompt_tokens_details":{"audio_tokens":12}"#, [32, 12, 5]),
        (r#""total_tokens":25,"prompt_tokens_details":{"audio_tokens":12}"#, [20, 12, 5]),
        (r#""total_tokens":99,"prompt_tokens_details":{"audio_tokens":12}"#, [20, 12, 79]),
        (r#""total_tokens":99,"prompt_audio_seconds":null"#, [20, 0, 79]),
    ] {
        let usage = UpstreamApi::Openai.check_response(chat(more).as_bytes()).unwrap().unwrap();
        assert_eq!([usage.input.0, usage.audio_input.0, usage.output.0], expected, "{more}");
    }
}

#[test]
fn a_tier_is_also_read_within_the_usage() {
    let usage = UpstreamApi::Openai.check_response(chat(r#""service_tier":"priority""#).as_bytes());
    assert_eq!(usage.unwrap().unwrap().service_tier, Some(base::ServiceTier::Priority));
}

#[test]
fn only_a_plausible_cost_of_the_whole_request_is_read() {
    for (more, expected) in [
        (r#""cost":1.13e-05"#, Some(11_300)),
        (r#""cost":0"#, Some(0)),
        (r#""cost":{"request_cost":0.1,"total_cost":0.3}"#, Some(300_000_000)),
        (r#""cost_in_usd_ticks":123451"#, Some(12_346)),
        (r#""cost":1e-9,"is_byok":false,"cost_details":{"upstream_inference_cost":2e-8}"#, Some(1)),
        (r#""cost":1e-9,"is_byok":true,"cost_details":{"upstream_inference_cost":2e-8}"#, Some(21)),
        (r#""cost":0,"is_byok":true"#, None),
        (r#""cost":-1"#, None),
        (r#""cost":1e9"#, None),
        (r#""cost":"free""#, None),
    ] {
        let usage = UpstreamApi::Openai.check_response(chat(more).as_bytes()).unwrap().unwrap();
        assert_eq!(usage.reported_cost, expected.map(NanoUsd), "{more}");
    }
}

#[test]
fn a_streamed_compaction_is_counted_once() {
    let compaction =
        json!({"type": "compaction", "input_tokens": 7, "cache_read_input_tokens": 900, "output_tokens": 30});
    let message =
        json!({"type": "message", "input_tokens": 40, "cache_read_input_tokens": 0, "output_tokens": 2});
    for mut last in [message.clone(), json!({"output_tokens": 2})] {
        last["iterations"] = json!([compaction, message]);
        let start = json!({"type": "message_start", "message": {"usage": compaction}});
        let end = json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": last});
        let usage = metered(UpstreamApi::Anthropic, &[start, end]);
        assert_eq!([usage.input.0, usage.cached_input.0, usage.output.0], [947, 900, 32], "{last}");
    }
}

#[test]
fn geminis_cached_audio_and_early_searches_are_counted_once() {
    let audio = |tokens: u64| json!([{"modality": "AUDIO", "tokenCount": tokens}]);
    let report = json!({"promptTokenCount": 100, "cachedContentTokenCount": 40, "promptTokensDetails": audio(50), "cacheTokensDetails": audio(40)});
    let grounded = json!({"candidates": [{"groundingMetadata": {"webSearchQueries": ["a", "b"]}}]});
    let text = json!({"candidates": [{"content": {"parts": [{"text": "a"}]}}], "usageMetadata": report});
    let usage = metered(UpstreamApi::Gemini, &[grounded.clone(), grounded, text]);
    assert_eq!((usage.cached_input.0, usage.audio_input.0, usage.web_searches), (40, 10, 2));
}

#[test]
fn usage_is_found_where_groq_and_moonshot_put_it() {
    let usage = json!({"prompt_tokens": 20, "completion_tokens": 5});
    let groq = json!({"choices": [{"finish_reason": "stop"}], "x_groq": {"usage": usage}});
    for chunk in [groq, json!({"choices": [{"finish_reason": "stop", "usage": usage}]})] {
        assert_eq!(metered(UpstreamApi::Openai, &[chunk]).output.0, 5);
    }
}

#[test]
fn a_response_is_billed_for_its_hosted_tools_and_cache_writes() {
    let call = |tool: &str| json!({"type": format!("{tool}_call"), "quality": "low"});
    let output = ["web_search", "code_interpreter", "code_interpreter", "image_generation", "mcp"].map(call);
    let details = json!({"cache_write_tokens": 9, "cache_write_tokens_details": {"ttl_12h_tokens": 4}});
    let usage =
        json!({"input_tokens": 20, "output_tokens": 5, "input_tokens_details": details, "cost": 0.007_03});
    let body = json!({"status": "completed", "output": output, "usage": usage}).to_string();
    let own = UpstreamApi::Responses.check_response(body.as_bytes()).unwrap().unwrap();
    let tools: Vec<_> = own.tool_uses.used().collect();
    assert_eq!(tools, [(HostedTool::CodeExecution, 1), (HostedTool::ImageGenerationLow, 1)]);
    assert_eq!((own.web_searches, own.cache_write_1h.0), (1, 4));
}

#[test]
fn only_a_non_zero_counter_of_a_report_is_unknown() {
    let report =
        chat(r#""idle":0.0,"queue_time":2,"tier":"a","gpu s":1.5,"prompt_tokens_details":{"new_tokens":3}"#);
    assert_eq!(unknown(&report), ["gpu_s", "prompt_tokens_details.new_tokens"]);
    assert_eq!(unknown(&format!("{report}{}", " ".repeat(20_000))).len(), 2);
    assert_eq!(unknown(r#"{"usageMetadata": {"promptTokenCount": 1, "newCount": 2}}"#), ["newCount"]);
    assert_eq!(unknown(r#"{"usage":{"iterations":[{"input_tokens":1,"new":2}]}}"#), ["new"]);
    assert!(unknown(r#"{"input":{"usage":{"litres":2}}}"#).is_empty());
    fuzzing::check_text(&[report], |text| {
        assert!(unknown(text).iter().all(|path| path.is_ascii()));
        let usage = UsageCounts::read(text.rsplit("\"usage\":").next().unwrap()).usage();
        assert!(usage.is_none_or(|usage| usage.cached.unwrap_or(0) <= usage.input));
    });
}

fn chat(more: &str) -> String {
    format!(
        r#"{{"choices":[{{"finish_reason":"stop"}}],"usage":{{"prompt_tokens":20,"completion_tokens":5,{more}}}}}"#
    )
}

fn unknown(payload: &str) -> Vec<String> {
    let mut counters = UnknownCounters::default();
    counters.read(payload.as_bytes());
    counters.paths()
}

fn metered(api: UpstreamApi, events: &[Value]) -> Usage {
    let mut meter = UpstreamStreamMeter::new(api, false);
    for event in events {
        meter.inspect(format!("data: {event}\n\n").as_bytes());
    }
    meter.usage().unwrap()
}
