//! Properties of generated conditions.

use proptest::prelude::*;
use rules::Condition;
use serde_json::json;

use super::{facts, verdict};

/// A condition with its result in three-valued logic; `None` is an error.
fn logic() -> impl Strategy<Value = (String, Option<bool>)> {
    let leaves = [
        ("prompt.tokens == 1", Some(true)),
        ("has(caller.country)", Some(false)),
        ("caller.app == 'x'", None),
        ("1 / 0 == 1", None),
    ];
    let leaf = prop::sample::select(leaves.to_vec()).prop_map(|(text, result)| (text.to_owned(), result));
    leaf.prop_recursive(4, 16, 3, |inner| {
        (0..5, inner.clone(), inner.clone(), inner).prop_map(|(form, (a, x), (b, y), (c, z))| {
            let absorbing =
                |decisive| [x, y].contains(&Some(decisive)).then_some(decisive).or_else(|| x.and(y));
            match form {
                0 => (format!("({a} && {b})"), absorbing(false)),
                1 => (format!("({a} || {b})"), absorbing(true)),
                2 => (format!("!({a})"), x.map(|x| !x)),
                3 => (format!("(({a}) == ({b}))"), x.zip(y).map(|(x, y)| x == y)),
                _ => (format!("({a} ? {b} : {c})"), x.and_then(|x| if x { y } else { z })),
            }
        })
    })
}

const TOKENS: [&str; 36] = [
    "request",
    "request.body.a",
    "caller.tenant",
    "prompt.modalities",
    "request.headers",
    ".",
    ".a",
    ".size()",
    ".exists(x,",
    "x",
    "has(",
    "int(",
    "(",
    ")",
    "[",
    "]",
    "{",
    "}",
    ",",
    "?",
    ":",
    "&&",
    "==",
    " in ",
    "!",
    "-",
    "+",
    "1",
    "0x",
    "1e999",
    "'é'",
    "\"",
    "\\",
    "`",
    "\n",
    "😀",
];

proptest! {
    #[test]
    fn logical_operators_absorb_errors_on_either_side((condition, expected) in logic()) {
        prop_assert_eq!(verdict(&condition, &facts(&json!({"prompt.tokens": 1}))).ok(), expected);
    }

    #[test]
    fn any_text_is_refused_at_a_place_within_it_or_evaluates(
        tokens in prop::collection::vec(prop::sample::select(TOKENS.to_vec()), 0..8),
    ) {
        let source = tokens.concat();
        match Condition::compile(&source) {
            Err(error) => prop_assert!(source.is_char_boundary(error.offset) && !error.message.is_empty()),
            Ok(_condition) => {
                let call = facts(&json!({"request.body": {"a": [1, {"a": "x"}]}}));
                prop_assert_eq!(verdict(&source, &call), verdict(&format!("!(!({source}\n))"), &call));
            }
        }
    }

    #[test]
    fn numbers_compare_by_value_whatever_their_type(int in -1_000..1_000_i32, quarters in -4_000..4_000_i32) {
        let call = facts(&json!({"prompt.tokens": int, "request.body": {"n": f64::from(quarters) / 4.0}}));
        let order = (int * 4).cmp(&quarters);
        for (operator, expected) in [("<", order.is_lt()), ("==", order.is_eq()), (">=", order.is_ge())] {
            prop_assert_eq!(verdict(&format!("prompt.tokens {operator} request.body.n"), &call), Ok(expected));
        }
    }

    #[test]
    fn a_string_in_the_body_equals_the_same_string_elsewhere(text in "(?s).{0,20}") {
        let call = facts(&json!({"caller.key": text, "request.body": {"a": [{"b": text}]}}));
        let size = text.chars().count();
        let condition = format!("request.body.a.exists(x, x.b == caller.key && size(x.b) == {size})");
        prop_assert_eq!(verdict(&condition, &call), Ok(true));
    }
}
