//! Templates with `{{name}}` placeholders. Substituted values are never expanded again.

/// The placeholders of `text`, in order.
pub fn names(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (_before, name, rest) = split(text)?;
        text = rest;
        Some(name)
    })
}

/// The placeholder's name, if `text` consists of exactly one placeholder.
pub fn sole_placeholder(text: &str) -> Option<&str> {
    split(text).and_then(|(before, name, rest)| (before.is_empty() && rest.is_empty()).then_some(name))
}

/// Checks that `text` has `known` placeholders only.
///
/// # Errors
/// A message with a hint, for the first unknown or unclosed placeholder.
pub fn check(text: &str, known: &[&str]) -> Result<(), String> {
    match names(text).find(|name| !known.contains(name)) {
        Some(name) if known.is_empty() => {
            Err(format!("uses {name:?}, but placeholders are not supported here"))
        }
        Some(name) => Err(format!("{name:?} is not a placeholder; expected one of {}", known.join(", "))),
        None if fill(text, |_name| " ").contains("{{") => {
            Err("opens a placeholder and does not close it; write {{name}}".to_owned())
        }
        None => Ok(()),
    }
}

/// Replaces each placeholder of `text` with its `value`.
pub fn fill<T: AsRef<str>>(mut text: &str, mut value: impl FnMut(&str) -> T) -> String {
    let mut filled = String::with_capacity(text.len());
    while let Some((before, name, rest)) = split(text) {
        filled.push_str(before);
        filled.push_str(value(name).as_ref());
        text = rest;
    }
    filled + text
}

fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("{{")?;
    let (name, rest) = rest.split_once("}}")?;
    Some((before, name.trim(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_put_in_is_not_filled_again() {
        let filled = fill("{a} {{a}}, {{ b }} {{", |name| if name == "a" { "{{b}}" } else { "é" });
        assert_eq!(filled, "{a} {{b}}, é {{");
        assert_eq!(
            [sole_placeholder("{{a}}"), sole_placeholder("{{a}} "), sole_placeholder("{{a}}{{b}}")],
            [Some("a"), None, None]
        );
    }
}
