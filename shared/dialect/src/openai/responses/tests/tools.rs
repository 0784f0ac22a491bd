//! Tools that the client runs, through a model of another API and back.

use super::*;
use crate::canon::{PartDelta, ToolChoice};

#[test]
fn every_tool_that_a_client_runs_is_called_in_its_own_form_and_read_back() {
    let patch = json!({"type": "update_file", "path": "a", "diff": "@@\n-x\n+y"});
    let click = json!({"button": "left", "type": "click", "x": 1, "y": 2});
    let notes =
        json!({"type": "namespace", "name": "notes", "tools": [{"type": "function", "name": "find"}]});
    for (tool, function, arguments, item) in [
        (
            notes,
            "notes__find",
            json!({}),
            json!({"type": "function_call", "namespace": "notes", "name": "find", "arguments": "{}"}),
        ),
        (
            json!({"type": "custom", "name": "edit"}),
            "edit",
            json!({"input": "a\n\"b"}),
            json!({"type": "custom_tool_call", "name": "edit", "input": "a\n\"b"}),
        ),
        (
            json!({"type": "local_shell"}),
            "local_shell",
            json!({"command": ["ls"]}),
            json!({"type": "local_shell_call", "action": {"type": "exec", "command": ["ls"], "env": {}}}),
        ),
        (
            json!({"type": "shell"}),
            "shell",
            json!({"commands": ["ls"]}),
            json!({"type": "shell_call", "action": {"commands": ["ls"]}}),
        ),
        (
            json!({"type": "apply_patch"}),
            "apply_patch",
            patch.clone(),
            json!({"type": "apply_patch_call", "operation": patch}),
        ),
        (
            json!({"type": "tool_search", "execution": "client"}),
            "tool_search",
            json!({"query": "q"}),
            json!({"type": "tool_search_call", "execution": "client", "arguments": {"query": "q"}}),
        ),
        (
            json!({"type": "computer"}),
            "computer",
            json!({"actions": [click]}),
            json!({"type": "computer_call", "actions": [click], "pending_safety_checks": []}),
        ),
        (
            json!({"type": "computer_use_preview"}),
            "computer",
            click.clone(),
            json!({"type": "computer_call", "action": click, "pending_safety_checks": []}),
        ),
    ] {
        let (request, lost) = read(json!({"tools": [tool]})).unwrap();
        assert_eq!((names(&request), lost.len()), (vec![function], 0));
        let called = called(function, &arguments.to_string());
        let response = told_with(&request, vec![called.clone()], StopReason::ToolCalls);
        let written = &response["output"][0];
        let head = json!({"id": written["id"], "status": "completed", "call_id": "c"});
        assert_eq!((written, &response["tools"]), (&merge_objects(head, item), &json!([tool])));
        let (next, lost) = read(json!({"tools": [tool], "input": response["output"]})).unwrap();
        assert_eq!((&next.turns[0].parts, lost.len()), (&vec![called], 0));
    }
}

#[test]
fn the_outputs_of_those_tools_are_results() {
    let shell = json!([{"stdout": "a", "stderr": "", "outcome": {"type": "exit", "exit_code": 0}}]);
    let screen = json!({"type": "computer_screenshot", "image_url": "data:image/png;base64,AAEC"});
    let input = json!([
        {"type": "custom_tool_call_output", "call_id": "1", "output": "done"},
        {"type": "local_shell_call_output", "id": "2", "output": "listed"},
        {"type": "shell_call_output", "call_id": "3", "output": shell, "max_output_length": 9},
        {"type": "apply_patch_call_output", "call_id": "4", "status": "failed"},
        {"type": "computer_call_output", "call_id": "5", "output": screen},
    ]);
    let (call, lost) = read(json!({"input": input})).unwrap();
    let result = |part: &ContentPart| {
        let ContentPart::ToolResult(result) = part else { panic!("{part:?}") };
        format!("{} {} {:?}", result.id, result.parts[0].as_text().unwrap_or("media"), result.failed)
    };
    let results: Vec<_> = call.turns[0].parts.iter().map(result).collect();
    let shell = format!("3 {shell} None");
    assert_eq!(results, ["1 done None", "2 listed None", &shell, "4 failed Some(true)", "5 media None"]);
    assert_eq!(lost, [""; 0]);
}

#[test]
fn items_add_tools_and_tools_of_one_name_stay_apart() {
    let find = json!({"type": "function", "name": "find"});
    let group = |name: &str| json!({"type": "namespace", "name": name, "description": "d", "tools": [find]});
    let input = json!([
        {"type": "additional_tools", "role": "developer", "tools": [group("functions"), {"type": "file_search"}]},
        {"type": "tool_search_call", "call_id": "1", "execution": "client", "arguments": {}},
        {"type": "tool_search_output", "call_id": "1", "execution": "client", "tools": [group("mcp__a__"), find]},
        {"type": "function_call", "call_id": "c", "namespace": "functions", "name": "find", "arguments": "{}"},
    ]);
    let (call, lost) = read(json!({"tools": [find], "input": input})).unwrap();
    assert_eq!(
        (names(&call), lost),
        (vec!["find", "find_2", "mcp__a__find"], vec!["input[0].tools[1]".to_owned()])
    );
    let ContentPart::ToolResult(found) = &call.turns[1].parts[0] else { panic!("{call:?}") };
    assert_eq!(found.parts, [ContentPart::text("These tools can now be called: mcp__a__find, find")]);
    assert_eq!(call.turns[2].parts, [called("find_2", "{}")]);
    let response = told_with(&call, vec![called("find_2", "{}")], StopReason::ToolCalls);
    assert_eq!([&response["output"][0]["namespace"], &response["output"][0]["name"]], ["functions", "find"]);
}

#[test]
fn a_grammar_reaches_the_model_and_a_custom_input_streams_as_plain_text() {
    let format = json!({"type": "grammar", "syntax": "regex", "definition": "a+"});
    let tool = json!({"type": "custom", "name": "edit", "description": "Edits.", "format": format});
    let (call, _lost) =
        read(json!({"tools": [tool], "tool_choice": {"type": "custom", "name": "edit"}})).unwrap();
    assert_eq!(
        call.tools[0].description.as_deref(),
        Some("Edits.\n\n`input` must match this regex grammar:\na+")
    );
    assert_eq!(call.tool_choice, Some(ToolChoice::Named(vec!["edit".to_owned()])));
    let events = streamed(&call, &["edit"], &[(0, "{\"inp"), (0, "ut\":\"a\\"), (0, "nb\"}")]);
    let expected = "output_item.added custom_tool_call_input.delta custom_tool_call_input.delta \
                    custom_tool_call_input.done output_item.done completed";
    assert_eq!(kinds(&events[2..]), expected);
    assert_eq!(
        [&events[2]["item"]["input"], &events[3]["delta"], &events[4]["delta"], &events[5]["input"]],
        ["", "a", "\nb", "a\nb"]
    );
}

#[test]
fn a_shell_call_starts_complete_and_items_are_numbered_as_they_start() {
    let (call, _lost) =
        read(json!({"tools": [{"type": "shell"}, {"type": "function", "name": "f"}]})).unwrap();
    let events = streamed(&call, &["shell", "f"], &[(0, "{\"commands\":"), (1, "{}"), (0, "\"ls\"}")]);
    let added = events.iter().filter(|event| event["type"] == "response.output_item.added");
    let added: Vec<_> = added.map(|event| json!([event["output_index"], event["item"]["action"]])).collect();
    assert_eq!(added, [json!([0, null]), json!([1, {"commands": ["ls"]}])]);
}

#[test]
fn hosted_tools_are_dropped_unless_the_choice_demands_one() {
    let search = json!({"type": "file_search"});
    let function = json!({"type": "function", "name": "f"});
    let container = json!({"type": "shell", "environment": {"type": "container_auto"}});
    let tools = json!([search, function, container, {"type": "tool_search"}]);
    let (call, lost) = read(json!({"tools": tools, "tool_choice": "required"})).unwrap();
    assert_eq!((names(&call), lost.join(" ").as_str()), (vec!["f"], "tools[0] tools[2] tools[3]"));
    let (call, _lost) =
        read(json!({"tools": [search], "tool_choice": "auto", "parallel_tool_calls": true})).unwrap();
    assert_eq!((call.tool_choice, call.parallel_tools), (None, None));
    let allowed = |mode: &str| json!({"type": "allowed_tools", "mode": mode, "tools": [search]});
    let (call, _lost) = read(json!({"tools": tools, "tool_choice": allowed("auto")})).unwrap();
    assert_eq!(call.tool_choice, Some(ToolChoice::None));
    for (tools, choice, param) in [
        (&json!([search]), json!("required"), "tool_choice"),
        (&tools, json!({"type": "shell"}), "tool_choice.type"),
        (&tools, allowed("required"), "tool_choice.tools"),
    ] {
        assert_eq!(read(json!({"tools": tools, "tool_choice": choice})).unwrap_err().param, param);
    }
}

#[test]
fn history_that_no_other_api_has_is_dropped_and_its_text_is_kept() {
    let input = json!([
        {"type": "item_reference", "id": "rs_1"},
        {"id": "rs_2"},
        {"type": "web_search_call", "id": "ws_1", "action": {"type": "search"}},
        {"role": "assistant", "phase": "commentary", "content": [{"type": "output_audio"}]},
        {"type": "agent_message", "content": [{"type": "input_text", "text": "a"}]},
        {"type": "function_call_output", "output": "b"},
    ]);
    let (call, lost) = read(json!({"input": input})).unwrap();
    assert_eq!(lost, ["input[0]", "input[1]", "input[2]", "input[3].content[0]", "input[4].type"]);
    let parts: Vec<_> = call.turns.into_iter().flat_map(|turn| turn.parts).collect();
    assert_eq!(parts, ["a", "b"].map(ContentPart::text));
}

fn names(call: &ChatCall) -> Vec<&str> {
    call.tools.iter().map(|tool| tool.name.as_str()).collect()
}

fn called(name: &str, arguments: &str) -> ContentPart {
    let name = name.to_owned();
    let arguments = arguments.to_owned();
    ContentPart::ToolCall(ToolCall { id: "c".to_owned(), name, arguments, signature: None, cache: false })
}

/// The events of a stream in which the model calls `functions`, with these fragments of each part's arguments.
fn streamed(call: &ChatCall, functions: &[&str], fragments: &[(u32, &str)]) -> Vec<Value> {
    let opens = (0..).zip(functions).map(|(part, name)| {
        let opening =
            PartStart::ToolCall { id: format!("c{part}"), name: (*name).to_owned(), signature: None };
        ChatEvent::Open { choice: 0, part, opening }
    });
    let deltas = fragments.iter().map(|&(part, text)| ChatEvent::Delta {
        choice: 0,
        part,
        delta: PartDelta::Arguments(text.to_owned()),
    });
    let mut writer = ResponsesStreamWriter::new(&stamp_of(call));
    let mut out = Vec::new();
    opens.chain(deltas).chain([ChatEvent::End]).for_each(|event| writer.write(&event, &mut out));
    events(&out)
}
