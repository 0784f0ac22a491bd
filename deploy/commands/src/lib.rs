//! The operator's command line: the tree of commands ([`args`]), and every command that needs no node's code.
//!
//! [`admin`] has the commands that call the admin API through [`client`].

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

pub mod admin;
pub mod args;
pub mod bills;
pub mod client;
pub mod confirm;
pub mod context;
pub mod environment;
pub mod exact_json;
pub mod failure;
pub mod files;
pub mod gateway;
pub mod help;
pub mod init;
pub mod join;
pub mod models;
pub mod names;
pub(crate) mod oauth;
pub mod out;
pub mod pki;
pub mod probe;
pub mod process;
pub mod register;
pub mod schemas;
pub mod sources;
pub mod tokenizer;
pub mod validate;
