//! What a conversation needs of rules: valid JSON, whole values, and a way past blocked history.

use content::{BLOCKED_NOTICE, ContentError, Listing, RuleScanner, ScanOptions, StreamFilter};
use dialect::ClientApi;
use guardrails::Action::{Block, Mask};

use crate::samples::{FORMATS, Part, agent_request, builtins, client_events, defaults, pieces, sse};
use crate::{
    MAIL, REQUEST, RESPONSE, assemble, bytes, check_responses_stream, filter, joined, part_texts, upstream,
};

#[test]
fn an_answer_in_json_stays_valid_whole_or_streamed() {
    let key = "aB3dE6gH9j".repeat(4);
    let answer = format!(
        r#" {{"card": 4111111111111111, "to": "jos\u00e9@example.com", "SecretAccessKey": "{key}"}}"#
    );
    let expected = [r#" {"card": "[CARD]", "to": "[EMAIL]", "SecretAccessKey": "[SECRET]"}"#];
    for (format, length) in FORMATS.into_iter().flat_map(|format| [(format, 1), (format, 500)]) {
        let events = client_events(format, &[Part::Text(pieces(&answer, &[length]))]);
        let output = filter(format, &[builtins(Mask)], &events).output;
        assert_eq!(part_texts(&assemble(format, &output)), expected);
        check_responses_stream(format, &output);
        let whole = bytes(format.api.write_response(&assemble(format, &joined(&events)), &defaults()));
        let masked = RuleScanner::new(vec![builtins(Mask)]).scan_body(RESPONSE, &whole).unwrap().unwrap();
        assert_eq!(part_texts(&upstream(format.api).read_response(&masked).unwrap()), expected);
    }
}

#[test]
fn a_value_is_masked_whole_wherever_calls_interrupt_it() {
    let text = format!("to {MAIL} now");
    for (format, cut) in
        FORMATS.into_iter().flat_map(|format| (1..text.len() - 2).map(move |cut| (format, cut)))
    {
        let part = |text| Part::Text(pieces(text, &[3]));
        let call = || Part::Call(pieces("{}", &[1]));
        let parts = [part(&text[..cut]), call(), part(&text[cut..cut + 2]), call(), part(&text[cut + 2..])];
        let events = client_events(format, &parts);
        let output = filter(format, &[builtins(Mask)], &events).output;
        let all = part_texts(&assemble(format, &output)).concat();
        assert_eq!(
            (all.replace("{}", "").as_str(), all.matches("{}").count()),
            ("to [EMAIL] now", 2),
            "{format:?} {cut}"
        );
        check_responses_stream(format, &output);
        let blocked = filter(format, &[builtins(Block)], &events);
        assert!(
            blocked.result.is_err() && !part_texts(&assemble(format, &blocked.output)).concat().contains('a')
        );
    }
}

#[test]
fn a_long_call_after_an_ordinary_word_still_streams() {
    let format = sse(ClientApi::Openai);
    let events = client_events(
        format,
        &[Part::Text(pieces("I will write.", &[4])), Part::Call(pieces(&"[1,".repeat(100), &[1]))],
    );
    let mut filter = StreamFilter::new(format, vec![builtins(Mask)]);
    let mut out = Vec::new();
    events[..200].iter().for_each(|event| filter.push(event, &mut out).unwrap());
    let sent = String::from_utf8(out).unwrap();
    assert!(sent.find("write.").unwrap() < sent.find("tool_calls").unwrap());
}

#[test]
fn blocked_history_is_named_or_replaced() {
    let places = [
        (ClientApi::Openai, "messages[3]"),
        (ClientApi::Anthropic, "messages[2]"),
        (ClientApi::Responses, "input[3]"),
        (ClientApi::Gemini, "contents[2]"),
    ];
    for (api, place) in places {
        let request = |system, texts: [&str; 3]| agent_request(api, system, &[texts.map(str::to_owned)]);
        let mut scanner = RuleScanner::new(vec![builtins(Block)]);
        assert_eq!(scanner.scan_body(REQUEST, &request("s", ["a", "b", MAIL])), Err(ContentError::Blocked));
        assert_eq!(scanner.place().to_string(), place);

        let replaced = replacing().scan_body(REQUEST, &request("s", [MAIL; 3])).unwrap().unwrap();
        assert_eq!(joined(std::slice::from_ref(&replaced)).matches(BLOCKED_NOTICE).count(), 3);
        api.read_call(dialect::UrlParams { model: "m", stream: false }, &replaced, &mut api.losses())
            .unwrap();
        assert_eq!(replacing().scan_body(REQUEST, &request(MAIL, ["a"; 3])), Err(ContentError::Blocked));
    }
}

#[test]
fn only_the_newest_words_of_the_user_are_refused() {
    let scan = |body: &str| replacing().scan_body(REQUEST, &bytes(body.replace('$', MAIL)));
    assert!(scan(r#"{"messages":[{"role":"user","content":[{"text":"$"},{"text":"Go on."}]}]}"#).is_ok());
    for newest in [
        r#"{"messages":[{"role":"user","content":[{"text":"$"},{"image_url":"u"}]},{"role":"system","content":"s"}]}"#,
        r#"{"input":["$","to embed"]}"#,
    ] {
        assert_eq!(scan(newest), Err(ContentError::Blocked));
    }
}

#[test]
fn media_are_reported_as_unread_and_images_are_listed() {
    let png = Some("data:image/png;base64,AAAA");
    for (part, image) in [
        (r#"{"type":"image_url","image_url":{"url":"https://h/a"}}"#, Some("https://h/a")),
        (r#"{"type":"input_image","image_url":"data:image/png;base64,AAAA"}"#, png),
        (r#"{"type":"image","source":{"type":"base64","media_type":"image/png","data":"AAAA"}}"#, png),
        (r#"{"inlineData":{"mimeType":"image/png","data":"AAAA"}}"#, png),
        (r#"{"type":"file","file":{"file_data":"T2dnUwAC"}}"#, None),
        (r#"{"type":"document","source":{"type":"url","url":"https://h/a.pdf"}}"#, None),
        (r#"{"type":"input_file","file_id":"file-1"}"#, None),
        (r#"{"type":"input_audio","input_audio":{"data":"AAAA","format":"wav"}}"#, None),
        (r#"{"type":"mesh","media_type":"model/gltf-binary","data":"AAAA"}"#, None),
        (r#"{"fileData":{"fileUri":"gs://b/a"}}"#, None),
    ] {
        let body = bytes(format!(r#"{{"messages":[{{"role":"user","content":[{part}]}}]}}"#));
        let mut scanner = RuleScanner::new(vec![builtins(Block)]);
        assert_eq!((scanner.scan_body(REQUEST, &body), scanner.unread_parts()), (Ok(None), 1), "{part}");
        let mut strict = scanner.with_options(ScanOptions { refuses_unread: true, ..ScanOptions::default() });
        assert_eq!(strict.scan_body(REQUEST, &body), Err(ContentError::Unread));
        let listing = Listing::of(REQUEST, &body).unwrap();
        assert_eq!(
            (listing.images.first().map(|one| one.url.as_str()), listing.unread.is_empty()),
            (image, image.is_some())
        );
    }
}

fn replacing() -> RuleScanner {
    RuleScanner::new(vec![builtins(Block)])
        .with_options(ScanOptions { replacing_history: vec![0], ..ScanOptions::default() })
}
