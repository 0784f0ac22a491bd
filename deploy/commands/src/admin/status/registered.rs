//! The table of model servers that registered themselves.

use std::collections::BTreeMap;

use central_api::RegisteredReplicaRow;

use crate::out::{Table, utc};

pub(super) fn table(replicas: &[RegisteredReplicaRow]) -> Table {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let pairs = |all: &BTreeMap<String, String>| {
        or_dash(all.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", "))
    };
    let mut table = Table::new(&[
        "model",
        "replica",
        "region",
        "url",
        "version",
        "weight",
        "tags",
        "resources",
        "token",
        "since",
    ]);
    for replica in replicas {
        table.row(vec![
            replica.model.to_string(),
            replica.name.to_string(),
            replica.region.to_string(),
            replica.url.clone(),
            or_dash(replica.version.clone()),
            format!("{}{}", replica.weight, if replica.standby { ", standby" } else { "" }),
            pairs(&replica.tags),
            pairs(&replica.resources),
            replica.token.to_string(),
            utc(replica.since.as_millis()),
        ]);
    }
    table
}
