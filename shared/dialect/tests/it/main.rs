//! The package's integration tests, in one executable so that they are linked once.

mod anthropic;
mod conversations;
mod docs;
mod gemini;
mod parsers;
