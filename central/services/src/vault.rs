//! Secrets in HashiCorp Vault's KV version 2 store.
//!
//! The node that receives a configuration reads the fields that it refers to. Credentials are then sealed like any
//! other, with their source, so calls never wait for Vault. The leader polls those sources and seals new versions.

mod client;
mod config;
mod refresh;

pub use client::{VaultClient, VaultError};
pub use config::{LOGIN, NodeLogin, VAULT, VaultAuth, VaultConfig, read as read_config, read_login};
pub use refresh::CredentialRefresher;
