//! Names the issuer of a reasoning signature.
//!
//! A signature or encrypted reasoning is valid only for the model family that issued it. The gateway keeps no state, so a
//! value that a client receives in another API than its issuer's has the form `by:FAMILY:VALUE`. Readers and writers
//! treat it as opaque text. The tag is added when a response is translated, and checked and removed when a request is
//! fitted to its target.

/// The family of Claude models.
pub const ANTHROPIC: &str = "anthropic";
/// The family of Gemini models.
pub const GEMINI: &str = "gemini";
/// The family of OpenAI's models.
pub const OPENAI: &str = "openai";

/// The start of a tagged value. No provider's value starts so: they are base64.
pub(crate) const TAG_PREFIX: &str = "by:";

/// Returns `value` tagged with the family that issued it.
pub fn tag(family: &str, value: &str) -> String {
    format!("{TAG_PREFIX}{family}:{value}")
}

/// Returns the family that a signature names, if any, and the value as that family issued it.
pub fn untag(signature: &str) -> (Option<&str>, &str) {
    match signature.strip_prefix(TAG_PREFIX).and_then(|rest| rest.split_once(':')) {
        Some((family, value)) => (Some(family), value),
        None => (None, signature),
    }
}

/// Returns the signature that stands for a reasoning item of the Responses API, which needs its id back too.
pub fn join_item(id: &str, encrypted_content: &str) -> String {
    format!("{id} {encrypted_content}")
}

/// Returns the id and the encrypted content of a reasoning item. The id is empty if the signature has none.
pub fn split_item(signature: &str) -> (&str, &str) {
    signature.split_once(' ').unwrap_or(("", signature))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tagged_signature_gives_back_its_family_and_value() {
        let signature = tag(OPENAI, &join_item("rs_1", "gAAA:b c"));
        let (family, value) = untag(&signature);
        assert_eq!((family, split_item(value)), (Some(OPENAI), ("rs_1", "gAAA:b c")));
        assert_eq!(untag("EqQBCg=="), (None, "EqQBCg=="));
    }
}
