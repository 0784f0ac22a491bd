//! Starts the export of an edge's traces.

use edge_front::config::Config;
use egress::CollectorError;
use mesh::NodeIdentity;
use runtime::{Host, StopToken};
use telemetry::metrics::EdgeMetrics;
use telemetry::trace::{TraceSampler, Tracer};

/// Returns the tracer and the sampler of new traces. Without a collector, both do nothing.
pub(super) async fn start(
    host: &Host,
    config: &Config,
    identity: &NodeIdentity,
    metrics: &EdgeMetrics,
    stop: &StopToken,
) -> Result<(Tracer, TraceSampler), CollectorError> {
    let traces = config.traces.as_ref();
    let collector = traces.map(|traces| &traces.collector);
    let tracer =
        egress::start_tracer(host, collector, identity, metrics.traces.clone(), stop.clone()).await?;
    let per_mille = traces
        .and_then(|traces| traces.sample_per_mille)
        .unwrap_or_else(|| egress::sampled_per_mille(host.environment()));
    Ok((tracer, TraceSampler::new(per_mille, traces.and_then(|traces| traces.max_per_s))))
}
