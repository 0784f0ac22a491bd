//! Tests of fitting schemas and output formats.

use super::*;

const CLAUDE: &str = "claude-sonnet-4-5";

fn output(schema: &Value) -> Value {
    json!({"response_format": {"type": "json_schema", "json_schema": {"name": "r", "schema": schema}}})
}

fn tool(schema: &Value, strict: bool) -> Value {
    json!({"type": "function", "function": {"name": "f", "parameters": schema, "strict": strict}})
}

fn with_property(schema: &Value) -> Value {
    json!({"type": "object", "properties": {"minimum": schema}, "required": ["minimum"]})
}

#[test]
fn claude_gets_closed_objects_and_reads_ranges_in_descriptions() {
    let given = with_property(&json!({"oneOf": [with_property(&json!({"type": "integer", "minimum": 0}))]}));
    let mut inner = with_property(&json!({"type": "integer", "description": "(minimum: 0)"}));
    inner["additionalProperties"] = false.into();
    let mut expected = with_property(&json!({"anyOf": [inner]}));
    expected["additionalProperties"] = false.into();
    let mut fields = output(&given);
    fields["tools"] = json!([tool(&given, true), tool(&given, false)]);
    let Sent { body, lost, .. } = convert(ClientApi::Openai, &fields, Dialect::Anthropic, CLAUDE);
    assert_eq!(body["output_config"]["format"]["schema"], expected);
    assert_eq!([&body["tools"][0]["input_schema"], &body["tools"][1]["input_schema"]], [&expected, &given]);
    assert_eq!(lost, ["response_format", "tools"]);
}

#[test]
fn a_format_that_the_model_cannot_enforce_becomes_an_instruction() {
    let map = with_property(&json!({"type": "object", "additionalProperties": {"type": "string"}}));
    let mut recursive = with_property(&json!({"$ref": "#/$defs/a"}));
    recursive["$defs"] = json!({"a": {"type": "array", "items": {"$ref": "#/$defs/a"}}});
    for (fields, model, words) in [
        (json!({"response_format": {"type": "json_object"}}), CLAUDE, "one object"),
        (output(&map), CLAUDE, "minimum"),
        (output(&recursive), CLAUDE, "$defs"),
        (output(&with_property(&json!({"type": "string"}))), "claude-3-7-sonnet", "minimum"),
    ] {
        for dialect in [Dialect::Anthropic, Dialect::Bedrock] {
            let Sent { body, lost, .. } = convert(ClientApi::Openai, &fields, dialect, model);
            assert!(
                body["system"].to_string().contains(words) && !body.to_string().contains("json_schema"),
                "{body}"
            );
            assert_eq!(lost, ["response_format"]);
        }
    }
}

#[test]
fn openai_gets_a_strict_schema_only_if_it_meets_the_rules() {
    let sent = |schema: &Value| {
        let config = json!({"responseMimeType": "application/json", "responseJsonSchema": schema});
        convert(ClientApi::Gemini, &json!({"generationConfig": config}), Dialect::Responses, "gpt-5.2").body
    };
    let mut schema = with_property(&json!({"type": "integer", "minimum": 0}));
    let format = sent(&schema)["text"]["format"].take();
    assert_eq!([&format["strict"], &format["schema"]["additionalProperties"]], [&json!(true), &json!(false)]);
    assert_eq!(format["schema"]["properties"], schema["properties"]);
    schema["required"] = json!([]);
    let format = sent(&schema)["text"]["format"].take();
    assert_eq!([&format["strict"], &format["schema"]], [&json!(false), &schema]);
    let list = sent(&json!({"type": "array", "items": schema}));
    assert!(list["text"].is_null() && list["input"][0].to_string().contains("array"), "{list}");
}

#[test]
fn the_alternatives_of_a_tool_become_one_object() {
    let by = |name: &str| json!({"properties": {"kind": {"const": name}, name: {"type": "array"}}, "required": ["kind", name]});
    let given = json!({"oneOf": [by("id"), {"$ref": "#/$defs/url"}], "$defs": {"url": by("url")}});
    let sent =
        convert(ClientApi::Openai, &json!({"tools": [tool(&given, false)]}), Dialect::Responses, "gpt-5.2");
    let schema = &sent.body["tools"][0]["parameters"];
    let list = json!({"type": "array", "items": {}});
    let kind = json!({"anyOf": [{"const": "id"}, {"const": "url"}]});
    assert_eq!(schema["properties"], json!({"id": list, "kind": kind, "url": list}));
    assert_eq!(
        json!([schema["type"], schema["required"], schema["oneOf"]]),
        json!(["object", ["kind"], null])
    );
    assert_eq!(sent.lost, ["tools"]);
}

#[test]
fn tools_beyond_claudes_limit_are_not_strict() {
    let tools = vec![tool(&with_property(&json!({"type": "string"})), true); 21];
    let body = convert(ClientApi::Openai, &json!({"tools": tools}), Dialect::Anthropic, CLAUDE).body;
    assert_eq!(json!([body["tools"][19]["strict"], body["tools"][20]["strict"]]), json!([true, null]));
}
