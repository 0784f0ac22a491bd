//! The results of conditions, and the errors of those that are refused.

use base::WallMs;
use rules::{Condition, EvalError, ExampleFacts, Facts, MapVariable, Value, Variable};
use serde_json::json;

use super::{facts, verdict};

fn call() -> ExampleFacts {
    facts(&json!({
        "request.headers": {"X-Tier": "Gold", "x-level": 7},
        "request.query": {"v": "2"},
        "request.body": {
            "temperature": 1, "user": "é\n", "stop": ["a", "b"], "n": null, "flag": true,
            "metadata": {"task": "code"},
            "messages": [{"role": "system", "content": "be brief"}, {"role": "user", "content": [{"type": "text"}]}],
        },
        "prompt.tokens": 100,
        "prompt.modalities": ["text", "image"],
        "caller.tenant": "acme",
        "caller.labels": {"plan": "free"},
        "budget.remaining_usd": 2.5,
    }))
}

#[test]
fn supported_forms_have_the_results_that_cel_specifies() {
    for condition in [
        r#"request.headers["x-TIER"].lowerAscii() == "gold" && "x-tier" in request.headers"#,
        r#"int(request.headers["x-level"]) % 4 == 3 && double(request.query.v) == 2"#,
        r#"!("x-other" in request.headers) && !has(caller.scenario) && has(caller.labels.plan)"#,
        r#"caller.tenant in ["zeta", "acme"] && "image" in prompt.modalities && prompt.modalities[0] == "text""#,
        r#"caller.tenant.matches("^a.m") && matches(caller.tenant, r"\w$") && !caller.tenant.matches("^c")"#,
        r#"caller.tenant.startsWith("ac") && caller.tenant.endsWith("") && caller.tenant.contains("cm")"#,
        r#"caller.tenant.upperAscii() + "!" == "ACME!" && "a" < "b" && "Z" < "a" && false < true"#,
        "prompt.tokens > 99.5 && prompt.tokens == 100.0 && budget.remaining_usd < 3 && 1 in [1.0, 2]",
        "-7 / 2 == -3 && -7 % 2 == -1 && int(-2.9) == -2 && 1.0 / 0.0 > 1e308 && -prompt.tokens < 0",
        "!(0.0 / 0.0 == 0.0 / 0.0) && !(0.0 / 0.0 < 1) && 0.0 / 0.0 != 0.0 / 0.0",
        "request.body.temperature == 1 && request.body.temperature * 0.5 == 0.5 && request.body.flag",
        r#"size(request.body.user) == 2 && request.body.user == "\u00e9\n" && request.body["stop"].size() == 2"#,
        r#"request.body.stop == ["a", "b"] && request.body.stop != ["a"] && "b" in request.body.stop"#,
        r#"request.body.n == null && has(request.body.n) && request.body.user != 1 && request.body.flag != "true""#,
        r#"has(request.body.metadata.task) && !has(request.body.metadata.x) && "task" in request.body.metadata"#,
        r#"request.body.messages[size(request.body.messages) - 1].content[0].type == "text""#,
        r#"request.body.messages.exists_one(m, m.role == "system") && request.body.messages.all(m, has(m.role))"#,
        r#"request.body.messages.exists(m, m.content[0].type == "text")"#,
        r#"!request.body.messages.all(m, m.content[0].type == "image") && [].all(x, false)"#,
        r#"["x"].exists(request, request == "x")"#,
        r#"(prompt.tokens > 5 ? "big" : caller.scenario) == "big""#,
        r#"time.hour == 14 && time.minute == 30 && time.of_day == "14:30" && time.weekday == "mon""#,
        r#"caller.scenario == "x" || true"#,
        r#"!(caller.scenario == "x" && false) // a comment"#,
    ] {
        assert_eq!(verdict(condition, &call()), Ok(true), "{condition}");
    }
}

#[test]
fn a_missing_field_or_a_wrong_type_gives_no_result() {
    for (condition, reason) in [
        (r#"caller.scenario != "x""#, "missing_field"),
        (r#"!(request.headers["x-other"] == "x")"#, "missing_field"),
        (r#"true && request.body.metadata.other == "x""#, "missing_field"),
        ("has(request.body.other.x) || false", "missing_field"),
        ("request.body.stop[2] == 1", "missing_field"),
        ("request.body.stop[-1] == 1", "missing_field"),
        (r#"request.body.messages.all(m, m.name == "x")"#, "missing_field"),
        ("request.body.user > 1", "wrong_type"),
        ("request.body.user", "wrong_type"),
        ("request.body.metadata.exists(x, true)", "wrong_type"),
        (r#"request.body.messages.exists_one(m, m.content.contains("be"))"#, "wrong_type"),
        (r#"int(request.headers["x-tier"]) == 1"#, "wrong_type"),
        ("prompt.tokens / 0 == 1", "arithmetic"),
        ("9223372036854775807 + prompt.tokens > 0", "arithmetic"),
        ("int(1e19) > 0", "arithmetic"),
    ] {
        let error = verdict(condition, &call()).unwrap_err();
        assert_eq!(EvalError::REASONS[error.reason()], reason, "{condition}");
    }
}

/// A call that has only a body, with exactly these bytes.
pub(super) struct RawBody(pub(super) String);

impl Facts for RawBody {
    fn variable(&self, _variable: Variable) -> Option<Value<'_>> {
        None
    }

    fn entry(&self, _map: MapVariable, _key: &str) -> Option<Value<'_>> {
        None
    }

    fn body(&self) -> &[u8] {
        self.0.as_bytes()
    }

    fn time(&self) -> Option<WallMs> {
        None
    }
}

#[test]
fn no_spelling_of_json_hides_a_value() {
    let deep = format!(r#"{{"x":{}{},"user":"secret"}}"#, "[".repeat(50_000), "]".repeat(50_000));
    for body in [
        r#"{ "us\u0065r" : "s\u0065cret" }"#,
        r#"{"user":"other","user":"secret"}"#,
        r#"{"\ud800":1,"user":"\ud800 secret"}"#,
        &deep,
    ] {
        assert_eq!(verdict(r#"request.body.user.contains("secret")"#, &RawBody(body.to_owned())), Ok(true));
    }
}

/// `^` marks the place of the error.
#[test]
fn a_refused_condition_has_the_place_of_its_mistake_and_a_hint() {
    for (marked, hint) in [
        (r#"caller.^tennant == "a""#, "did you mean tenant?"),
        (r#"has(caller.^scenaro)"#, "did you mean scenario?"),
        (r#"request.^tenant == "a""#, "did you mean caller.tenant?"),
        (r#"^tenant == "a""#, "did you mean caller.tenant?"),
        ("caller.tenant == ^acme", "put a string in quotes"),
        ("\"é\" == \"é\" &&\n  caller.^x", "caller has no field `x`"),
        (r#""é" == caller.tenant ^= "a""#, "write =="),
        ("true ^and false", "write &&"),
        ("prompt.tokens >^", "ends too early"),
        ("(true^", "ends too early"),
        (r#"caller.tenant.matches(^"\d")"#, "backslashes"),
        ("prompt.^tokens", "expected a bool, found an int"),
        (r#"prompt.tokens ^> "5""#, "cannot compare an int and a string"),
        ("caller.scenario ^!= null", "use has()"),
        ("request.body.n ^+ 1 > 2", "write 2.0 for 2"),
        (r#""a" in caller.^tenant"#, "text.contains(part)"),
        (r#"caller.tenant.^startswith("a")"#, "did you mean startsWith?"),
        ("caller.tenant.^contains()", "text.contains(part)"),
        (r#"^timestamp("x") > 1"#, "time.of_day"),
        (r#"time.weekday in ^["sat", "Sunday"]"#, "one of mon"),
        (r#"time.of_day > ^"9:00""#, "09:30"),
        (r#"^"video" in prompt.modalities"#, "one of text"),
        (r#"request.headers[^"Authorization"] == "x""#, "carries credentials"),
        (r#"^"x-api-key" in request.headers"#, "carries credentials"),
        (r#"request.query.^key == "x""#, "carries credentials"),
        (r#"request^["body"].x == 1"#, "write a dot"),
        (r#"request.headers[caller.^tenant] == "x""#, "string in quotes"),
        ("size(request.^body) > 1", "as a whole"),
        ("request.^headers.exists(h, true)", "as a whole"),
        ("[^request][0].path == \"\"", "is not a value"),
        ("request.body.a.exists(x, x.b.exists^(y, y))", "cannot be nested"),
        ("request.body.a.map^(x, x) == []", "not supported"),
        ("^{1: 2} == 1", "not supported"),
        ("^1u == 1", "uint"),
        ("caller.tenant.matches(caller.^app)", "string in quotes"),
        (r#"caller.tenant.matches(^"(a")"#, "invalid pattern: unclosed group"),
        (r#"caller.tenant.matches(^"(a{1000}){1000}")"#, "too costly"),
    ] {
        let error = Condition::compile(&marked.replacen('^', "", 1)).unwrap_err();
        assert!(
            error.message.contains(hint) && Some(error.offset) == marked.find('^'),
            "{marked}: {error:?}"
        );
    }
}

#[test]
fn long_deep_and_costly_conditions_are_refused_on_a_small_stack() {
    let nested =
        |open: &str, close: &str, depth| format!("{}true{}", open.repeat(depth), close.repeat(depth));
    assert!(Condition::compile(&nested("(!", ")", 15)).is_ok());
    assert!(Condition::compile(&vec!["true"; 300].join(" || ")).is_ok());
    for (condition, hint) in [
        (nested("(", ")", 2_000), "nests deeper"),
        (nested("[", "]", 2_000), "nests deeper"),
        (nested("int(", ")", 800), "nests deeper"),
        (nested("true ? true : ", "", 250), "nests deeper"),
        (nested("1+", "", 2_000), "nests deeper"),
        (nested("", ".a", 2_000), "nests deeper"),
        (nested("-", "", 4_000), "signs in a row"),
        (nested(" ", "", 5_000), "longer than 4096"),
        (vec![r#"caller.key.matches("a")"#; 20].join("||"), "too costly"),
        (format!("request.body.a.exists(x, x in [{}1])", "1,".repeat(100)), "too costly"),
    ] {
        let error = Condition::compile(&condition).unwrap_err();
        assert!(error.message.contains(hint), "{condition:.30}: {error:?}");
    }
}
