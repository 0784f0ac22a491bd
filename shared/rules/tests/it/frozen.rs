//! The verdicts that release 0.2 gives for a body and its mutations.

use base::WallMs;
use fuzzing::frozen::FrozenOutputs;
use rules::{Facts, MapVariable, Value, Variable};

use super::{compile, rule};

const BODY: &str = r#"{"user":"é\n", "n":1.0,"metadata":{"task":"code","k":null},"stop":["a" , "b"],
"messages":[{"role":"system","content":"be brief"},{"role":"user","content":[{"type":"text"}]}]}"#;

/// A call of which only the body is known.
struct BodyFacts<'a>(&'a [u8]);

impl Facts for BodyFacts<'_> {
    fn variable(&self, _variable: Variable) -> Option<Value<'_>> {
        None
    }

    fn entry(&self, _map: MapVariable, _key: &str) -> Option<Value<'_>> {
        None
    }

    fn body(&self) -> &[u8] {
        self.0
    }

    fn time(&self) -> Option<WallMs> {
        None
    }
}

#[test]
fn conditions_on_a_body_have_their_frozen_verdicts() {
    let mut outputs = FrozenOutputs::default();
    for (name, condition) in [
        ("string", "size(request.body.user) in [2, 5]"),
        ("number", "request.body.n == 1"),
        ("member", r#"request.body.metadata.task.endsWith("code")"#),
        ("object", r#"size(request.body.metadata) == 2 && "k" in request.body.metadata"#),
        ("array", r#"request.body.stop == ["a", "b"]"#),
        ("nested", r#"request.body.messages.exists(m, m.role == "user" && m.content[0].type == "text")"#),
    ] {
        let rules = compile(vec![rule(name, condition)]);
        outputs.record(name, BODY, |body| {
            // Rules see only bodies that were parsed.
            if fuzzing::json::valid_text(body).is_none() {
                return String::new();
            }
            let mut verdict = None;
            rules.select(&BodyFacts(body), |_index, seen| verdict = Some(seen), Some);
            format!("{verdict:?}")
        });
    }
    outputs.assert_matches(include_str!("../golden/verdicts.txt"));
}
