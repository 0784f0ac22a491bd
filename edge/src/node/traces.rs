//! Starts the export of an edge's traces.

use egress::CollectorError;
use mesh::NodeIdentity;
use runtime::{Host, StopToken};
use telemetry::metrics::EdgeMetrics;
use telemetry::trace::{TraceResource, TraceSampler, Tracer};

use crate::config::Config;

/// Returns the tracer and the sampler of new traces. Without a `[traces]` table, both do nothing.
pub(super) async fn start(
    host: &Host,
    config: &Config,
    identity: &NodeIdentity,
    metrics: &EdgeMetrics,
    stop: &StopToken,
) -> Result<(Tracer, TraceSampler), CollectorError> {
    let Some(traces) = &config.traces else { return Ok((Tracer::default(), TraceSampler::default())) };
    let node = TraceResource {
        service: "portolan-edge",
        name: identity.node.to_string(),
        region: identity.region.to_string(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let transport = egress::collector_transport(host, &traces.collector).await?;
    let sampler = TraceSampler::new(traces.sample_per_mille, traces.max_per_s);
    let url = traces.collector.traces_url();
    Ok((Tracer::otlp(host, transport, url, &node, metrics.traces.clone(), stop.clone()), sampler))
}
