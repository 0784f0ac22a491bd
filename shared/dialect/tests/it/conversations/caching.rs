//! Cache marks, and the prefix that consecutive requests share.

use super::*;

fn mark() -> Value {
    json!({"type": "ephemeral"})
}

fn count_marks(sent: &Sent) -> usize {
    ["\"cache_control\"", "\"cachePoint\"", "\"prompt_cache_breakpoint\""]
        .iter()
        .map(|name| sent.text.matches(name).count())
        .sum()
}

#[test]
fn over_twenty_turns_the_previous_request_is_the_prefix_of_the_next() {
    let plain = [
        Target::claude(),
        Target::bedrock(),
        Target::gemini(),
        Target::gpt(),
        Target::deepseek(),
        Target::chat(),
    ];
    let others = [Dialect::Cohere, Dialect::Ollama].map(|dialect| Target::new(dialect, ""));
    let marking = [Target::claude(), Target::bedrock(), Target::new(Dialect::Openai, "cache_marks=4")];
    for target in plain.into_iter().chain(others).chain(marking.map(|target| target.with("auto_cache=true")))
    {
        for client in ClientApi::ALL {
            let mut agent = Agent::new(client);
            let mut previous = String::new();
            for step in 0..=20 {
                let sent = target.receive(client, &agent.body).text;
                let shared =
                    sent.bytes().zip(previous.bytes()).take_while(|(one, other)| one == other).count();
                assert!(
                    shared * 100 >= previous.len() * 95,
                    "{client:?} {:?}: {}",
                    target.dialect,
                    &previous[shared..]
                );
                // Every fifth turn comes from another family, and some clients append a note of their own.
                agent.run(&if step % 5 == 4 { other_family(&target) } else { target.clone() }, step);
                if client != ClientApi::Gemini {
                    agent
                        .history()
                        .push(json!({"role": "system", "content": format!("{} tokens left", 900 - step)}));
                }
                previous = sent;
            }
        }
    }
}

fn other_family(target: &Target) -> Target {
    if target.dialect == Dialect::Gemini { Target::claude() } else { Target::gemini() }
}

#[test]
fn a_message_keeps_its_form_when_the_clients_mark_moves_on() {
    let text = "word ".repeat(500);
    let ask = |part: Value, more: &[Value]| {
        let messages = [&[json!({"role": "user", "content": [part]})], more].concat();
        json!({"model": "m", "max_tokens": 9, "messages": messages})
    };
    let first = ask(json!({"type": "text", "text": text, "cache_control": mark()}), &[]);
    let next =
        json!({"role": "user", "content": [{"type": "text", "text": "more", "cache_control": mark()}]});
    let second =
        ask(json!({"type": "text", "text": text}), &[json!({"role": "assistant", "content": "so"}), next]);
    for (client, target) in [(ClientApi::Openai, Target::claude()), (ClientApi::Anthropic, Target::chat())] {
        let start = |body| target.receive(client, body).text.find("word").unwrap();
        assert_eq!(start(&first), start(&second), "{client:?}");
    }
}

#[test]
fn marks_on_chat_parts_messages_and_tools_reach_targets_that_take_them() {
    let body = json!({"model": "m",
        "tools": [{"type": "function", "function": {"name": "read"}, "cache_control": mark()}],
        "messages": [
            {"role": "system", "content": [{"type": "text", "text": "rules", "prompt_cache_breakpoint": {"mode": "explicit"}}]},
            {"role": "user", "content": "go", "cache_control": mark()},
    ]});
    for (target, marks) in [
        (Target::claude(), 3),
        (Target::bedrock(), 3),
        (Target::gpt().with("cache_breakpoints=true"), 2),
        (Target::new(Dialect::Bedrock, "family=none"), 0),
        (Target::gemini(), 0),
    ] {
        let sent = target.receive(ClientApi::Openai, &body);
        assert_eq!(count_marks(&sent), marks, "{}", sent.text);
        assert!(marks == 2 || sent.reports("cache_control") == (marks == 0), "{:?}", sent.losses);
    }
    let sent = Target::chat().with("cache_marks=0").receive(ClientApi::Openai, &body);
    assert!(!sent.text.contains("cache_control") && sent.reports("cache_control"));
}

#[test]
fn marks_of_messages_reach_a_chat_server_that_takes_them() {
    let mut agent = Agent::new(ClientApi::Anthropic);
    agent.run(&Target::chat(), 1);
    agent.body["tools"][0]["cache_control"] = mark();
    agent.body["cache_control"] = mark();
    let sent = Target::new(Dialect::Openai, "cache_marks=4").receive(ClientApi::Anthropic, &agent.body).json;
    assert_eq!(
        (&sent["tools"][0]["cache_control"], &sent["messages"][3]["content"][0]["cache_control"]),
        (&mark(), &mark())
    );
}

#[test]
fn beyond_the_limit_the_system_prompts_mark_and_the_latest_are_kept() {
    let message = |role: &str, text: String| json!({"role": role, "content": text, "cache_control": mark()});
    let turns = (0..7).map(|at| message(["user", "assistant"][at % 2], at.to_string()));
    let messages: Value = std::iter::once(message("system", "rules".into())).chain(turns).collect();
    let body = json!({"model": "m", "messages": messages});
    let sent = Target::claude().receive(ClientApi::Openai, &body);
    let is_marked = |at: usize| sent.json["messages"][at]["content"][0].get("cache_control").is_some();
    assert_eq!((0..7).filter(|at| is_marked(*at)).collect::<Vec<_>>(), [4, 5, 6]);
    assert_eq!(sent.json["system"][0]["cache_control"], mark());
    assert!(sent.reports("fewer cache marks"));
}

#[test]
fn automatic_marks_are_added_only_to_requests_without_any() {
    for target in [Target::claude(), Target::bedrock(), Target::new(Dialect::Openai, "cache_marks=4")] {
        let automatic = target.clone().with("auto_cache=true");
        for client in ClientApi::ALL {
            let mut agent = Agent::new(client);
            agent.run(&target, 1);
            assert_eq!(count_marks(&target.receive(client, &agent.body)), 0);
            let sent = automatic.receive(client, &agent.body);
            assert_eq!(count_marks(&sent), 3, "{client:?}: {}", sent.text);
            if matches!(client, ClientApi::Openai | ClientApi::Anthropic) {
                agent.body["tools"][0]["cache_control"] = mark();
                assert_eq!(count_marks(&automatic.receive(client, &agent.body)), 1);
            }
        }
    }
}

#[test]
fn one_hour_is_sent_only_if_it_is_held_and_every_mark_asks_for_it() {
    let body = |ttl: &str| {
        let message = |role: &str, ttl: &str| json!({"role": role, "content": "x", "cache_control": {"type": "ephemeral", "ttl": ttl}});
        json!({"model": "m", "messages": [message("system", "1h"), message("user", ttl)]})
    };
    for (target, ttl, held, hours) in [
        (Target::claude(), "1h", true, 2),
        (Target::claude(), "1h", false, 0),
        (Target::claude(), "5m", true, 0),
        (Target::bedrock(), "1h", true, 0),
    ] {
        let sent = target.receive_held(ClientApi::Openai, &body(ttl), held);
        assert_eq!((sent.text.matches("\"1h\"").count(), sent.reports("ttl")), (hours, hours == 0));
    }
}

#[test]
fn the_cache_key_reaches_openai_and_no_other_server() {
    for client in [ClientApi::Openai, ClientApi::Responses] {
        let mut agent = Agent::new(client);
        agent.body["prompt_cache_key"] = "session-1".into();
        for (target, takes) in
            [(Target::gpt(), true), (Target::chat().with("cache_key=true"), true), (Target::claude(), false)]
        {
            let sent = target.receive(client, &agent.body);
            assert_eq!((sent.text.contains("session-1"), sent.reports("prompt_cache_key")), (takes, !takes));
        }
    }
}

#[test]
fn claude_codes_billing_line_is_not_part_of_a_converted_prompt() {
    let mut agent = Agent::new(ClientApi::Anthropic);
    agent.body["system"] = json!([{"type": "text", "text": "x-anthropic-billing-header: cch=1;"}, {"type": "text", "text": "rules"}]);
    assert_eq!(
        Target::chat().receive(ClientApi::Anthropic, &agent.body).json["messages"][0]["content"],
        "rules"
    );
    assert!(Target::claude().receive(ClientApi::Anthropic, &agent.body).text.contains("cch=1"));
}

#[test]
fn schemas_and_arguments_keep_their_key_order() {
    for target in [
        Target::claude(),
        Target::bedrock(),
        Target::gemini(),
        Target::gemini().with("schema=openapi"),
        Target::gpt(),
        Target::chat(),
    ] {
        for client in ClientApi::ALL {
            let mut agent = Agent::new(client);
            agent.run(&target, 1);
            let sent = target.receive(client, &agent.body).text.replace('\\', "");
            let places = |name: &str| {
                sent.match_indices(&format!("\"{name}\":")).map(|(at, _)| at).collect::<Vec<_>>()
            };
            let path = places("path");
            let lines = places("lines");
            assert!(path.len() == 2 && path[0] < lines[0] && path[1] < lines[1], "{client:?}: {sent}");
        }
    }
}
