//! Typed access to the claims of a token.

use std::fmt;

use base::WallMs;
use serde_json::Value;

use crate::TokenError;

/// Claims whose value is a list of words (RFC 8693, section 4.2; `scp` is Microsoft's).
const WORD_LISTS: [&str; 2] = ["scope", "scp"];

/// A token's claims. A name that begins with `/` is a JSON Pointer (RFC 6901).
#[derive(Clone)]
pub struct Claims(pub(crate) Value);

impl Claims {
    /// The value of a claim.
    pub fn get(&self, name: &str) -> Option<&Value> {
        if name.starts_with('/') { self.0.pointer(name) } else { self.0.get(name) }
    }

    /// The value of a claim that is a string.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// The strings of a claim that is one string or a list.
    pub fn texts<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.items(name).iter().filter_map(Value::as_str)
    }

    /// Whether the claim has the value `wanted` or lists it. Numbers and booleans are compared as JSON writes them.
    pub fn contains(&self, name: &str, wanted: &str) -> bool {
        self.items(name).iter().any(|item| match item {
            Value::String(words) if WORD_LISTS.contains(&name) => words.split(' ').any(|word| word == wanted),
            Value::String(text) => text == wanted,
            Value::Bool(flag) => wanted.parse() == Ok(*flag),
            Value::Number(number) => number.to_string() == wanted,
            Value::Null | Value::Array(_) | Value::Object(_) => false,
        })
    }

    /// Adds the claims of a response of the issuer's `userinfo_endpoint` that the token lacks.
    ///
    /// # Errors
    /// If the response is not about the token's subject (OpenID Connect Core, section 5.3.2).
    pub fn add_user_info(&mut self, response: &[u8]) -> Result<(), &'static str> {
        let (Ok(Value::Object(mut info)), Value::Object(own)) =
            (serde_json::from_slice::<Value>(response), &mut self.0)
        else {
            return Err("its response is not a JSON object");
        };
        if info.get("sub") != own.get("sub") {
            return Err("its response is about another user");
        }
        // An address and its verification must come from the same source.
        match own.get("email") {
            None => drop(own.shift_remove("email_verified")),
            Some(email) if info.get("email") != Some(email) => drop(info.shift_remove("email_verified")),
            Some(_same) => {}
        }
        for (name, value) in info {
            own.entry(name).or_insert(value);
        }
        Ok(())
    }

    /// A claim in seconds since 1970, without its fraction; `None` if it is absent.
    pub(crate) fn time(&self, name: &str) -> Result<Option<WallMs>, TokenError> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let fractional = || Some(std::time::Duration::try_from_secs_f64(value.as_f64()?).ok()?.as_secs());
        let seconds = value.as_u64().or_else(fractional).ok_or(TokenError::Claims)?;
        Ok(Some(WallMs::from_millis(seconds.saturating_mul(1_000))))
    }

    fn items(&self, name: &str) -> &[Value] {
        match self.get(name) {
            Some(Value::Array(items)) => items,
            Some(one) => std::slice::from_ref(one),
            None => &[],
        }
    }
}

impl fmt::Debug for Claims {
    /// Claims hold personal data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claims").finish_non_exhaustive()
    }
}
