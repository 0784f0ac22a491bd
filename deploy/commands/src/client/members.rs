//! The members that a context or a data directory has learned from central's responses.
//!
//! The file is a cache: if it is damaged or cannot be written, the given addresses remain. It is apart from
//! `contexts.toml`, in which earlier releases refuse unknown fields.

use std::path::PathBuf;

use central_api::MAX_LISTED_MEMBERS;
use serde::{Deserialize, Serialize};
use settings::HostPort;

use crate::files::{self, ReadAccess};

/// The place of the learned addresses.
#[derive(Debug)]
pub struct MemberCache {
    pub path: PathBuf,
    /// A context's own addresses. Empty for a data directory, whose node is always tried first.
    pub seeds: Vec<String>,
}

/// The content of the file.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedMembers {
    /// A context with other addresses may be of another mesh, and starts anew.
    seeds: Vec<String>,
    pub members: Vec<String>,
    /// The address that responded last. It is tried first, so that a dead machine delays only one command.
    pub(super) preferred: Option<String>,
}

impl MemberCache {
    pub fn read(&self) -> LearnedMembers {
        let saved = files::read(&self.path).ok().and_then(|text| serde_json::from_str(&text).ok());
        saved.filter(|saved: &LearnedMembers| saved.seeds == self.seeds).unwrap_or_default()
    }

    /// Saves the addresses that `responder` has `listed`, if anything is new.
    pub(super) fn update(&self, responder: &str, listed: &str) {
        let valid = listed.split(',').filter(|address| address.parse::<HostPort>().is_ok());
        let learned = LearnedMembers {
            seeds: self.seeds.clone(),
            members: valid.take(MAX_LISTED_MEMBERS).map(str::to_owned).collect(),
            preferred: (!self.seeds.is_empty()).then(|| responder.to_owned()),
        };
        if learned != self.read()
            && let Ok(text) = serde_json::to_string(&learned)
        {
            drop(files::write(&self.path, &text, ReadAccess::All));
        }
    }
}
