//! Reports the edges that cannot use their bucket, and the regions whose edges do not share one.

use std::collections::BTreeSet;

use central::api::RegionsResponse;
use wire::stored::BucketStatus;

use super::findings::{Area, Findings};

pub(super) fn check(regions: &RegionsResponse, findings: &mut Findings) {
    for (site, row) in &regions.sites {
        for (edge, BucketStatus { url, error }) in &row.buckets {
            if let Some(error) = error {
                findings.problem(
                    Area::Reachability,
                    format!("{edge} cannot use the bucket {url}: {error}"),
                    BucketStatus::FIX,
                );
            }
        }
        let used: BTreeSet<_> = row
            .edges
            .iter()
            .map(|edge| row.buckets.get(edge).map_or("none", |one| one.url.as_str()))
            .collect();
        if used.len() > 1 {
            let list = Vec::from_iter(used).join(", ");
            let message = format!("the edges of {site} have different buckets: {list}");
            findings.warning(Area::Reachability, message, "give them all the same `[bucket]`");
        }
    }
}
