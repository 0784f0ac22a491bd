//! An entry of the model list, independent of the API that lists it.

/// A name that clients can request, and what it offers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedModel<'a> {
    /// The name that clients request.
    pub name: &'a str,
    /// The provider, or the gateway itself.
    pub owner: &'a str,
    /// Whether it supports chat.
    pub chats: bool,
    /// Whether it supports embeddings.
    pub embeds: bool,
    /// The context window in tokens, if known.
    pub context: Option<u64>,
    /// The output limit in tokens, if known.
    pub output: Option<u64>,
    /// Further fields, which only OpenAI's format lists.
    pub details: Vec<(&'static str, &'a str)>,
}
