//! The table of model servers that registered themselves.

use std::collections::BTreeMap;

use central_api::RegisteredReplicaRow;

use crate::out::{Table, utc};

pub(super) fn table(replicas: &[RegisteredReplicaRow]) -> Table {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let pairs = |all: &BTreeMap<String, String>| {
        or_dash(all.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", "))
    };
    Table::of(replicas)
        .column("model", |replica| &replica.model)
        .column("replica", |replica| &replica.name)
        .column("region", |replica| &replica.region)
        .column("url", |replica| &replica.url)
        .column("version", |replica| or_dash(replica.version.clone()))
        .column("weight", |replica| {
            format!("{}{}", replica.weight, if replica.standby { ", standby" } else { "" })
        })
        .column("tags", |replica| pairs(&replica.tags))
        .column("resources", |replica| pairs(&replica.resources))
        .column("token", |replica| &replica.token)
        .column("since", |replica| utc(replica.since))
        .build()
}
