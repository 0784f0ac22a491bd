//! Warns if several edges depend on one central node to reach their providers.

use central::api::StatusResponse;
use serde_json::Value;

use super::findings::{Area, Findings};

pub(super) fn check(status: &StatusResponse, catalog: &Value, findings: &mut Findings) {
    let edges = status.edges.iter().filter(|edge| !edge.left);
    let regions: Vec<_> = edges.map(|edge| edge.region.as_str()).collect();
    let providers = relayed_providers(catalog, &regions);
    if status.members.len() == 1 && regions.len() > 1 && !providers.is_empty() {
        findings.warning(
            Area::Reachability,
            format!(
                "edges reach these providers only through the one central node: {}",
                providers.join(", ")
            ),
            "add two central nodes, or list the edges' regions in each provider's `direct`",
        );
    }
}

/// The providers that the edges of one of `regions` do not call themselves.
fn relayed_providers<'a>(catalog: &'a Value, regions: &[&str]) -> Vec<&'a str> {
    let list = |object: &'a Value, key| object.get(key).and_then(Value::as_array).into_iter().flatten();
    list(catalog, "providers")
        .filter(|provider| {
            regions.iter().any(|region| list(provider, "direct").all(|direct| direct != region))
        })
        .filter_map(|provider| provider.get("name")?.as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_relayed_unless_every_region_calls_it_directly() {
        let catalog = serde_json::json!({"providers": [
            {"name": "none"}, {"name": "some", "direct": ["eu"]}, {"name": "all", "direct": ["eu", "us"]},
        ]});
        assert_eq!(relayed_providers(&catalog, &["eu", "us"]), ["none", "some"]);
    }
}
