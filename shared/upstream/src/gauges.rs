//! Parses the load that a model server reports, on its Prometheus metrics page or in an ORCA response header.
//!
//! The metric names come from the references of vLLM, `SGLang`, llama.cpp and Triton. Invalid values are ignored.

const CALL_METRICS: [&str; 7] = [
    "num_requests_running",
    "num_requests_waiting",
    "num_running_reqs",
    "num_queue_reqs",
    "requests_processing",
    "requests_deferred",
    "nv_inference_pending_request_count",
];
const MEMORY_METRICS: [&str; 6] = [
    "kv_cache_usage_perc",
    "gpu_cache_usage_perc",
    "token_usage",
    "kv_cache_usage_ratio",
    "kv_cache_utilization",
    "mem_utilization",
];

/// A model server's self-reported load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerLoad {
    /// Running and queued requests, from all clients.
    pub calls: Option<u32>,
    /// The queued ones among them.
    pub waiting: Option<u32>,
    /// KV cache utilization in percent, or else GPU memory utilization.
    pub memory_percent: Option<u8>,
}

impl ServerLoad {
    /// Parses Prometheus text format. Of Triton's per-model samples, only those of `model` count.
    #[must_use]
    pub fn from_prometheus(page: &str, model: &str) -> Self {
        Self::from_samples(page.lines().filter_map(|line| {
            let (name, rest) = line.split_once(['{', ' '])?;
            let (labels, value) = rest.rsplit_once('}').unwrap_or(("", rest));
            let named = labels.split(',').find_map(|label| label.strip_prefix("model="));
            named
                .is_none_or(|named| named.trim_matches('"') == model)
                .then_some((name, value.split_whitespace().next()?))
        }))
    }

    /// Parses the `endpoint-load-metrics` header in its `TEXT` or `JSON` format.
    #[must_use]
    pub fn from_orca(header: &str) -> Self {
        let fields = header.split_once(' ').map_or("", |(_format, fields)| fields);
        Self::from_samples(fields.split([',', '{', '}']).filter_map(|field| field.rsplit_once(['=', ':'])))
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "not negative, and meant to saturate"
    )]
    fn from_samples<'a>(samples: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let (mut calls, mut cache, mut used, mut total) = (None, None, 0.0, 0.0);
        for (name, value) in samples {
            let Some(value) =
                value.trim().parse::<f64>().ok().filter(|value| value.is_finite() && *value >= 0.0)
            else {
                continue;
            };
            match name.trim_matches([' ', '"']).rsplit([':', '.']).next().unwrap_or_default() {
                name if CALL_METRICS.contains(&name) => *calls.get_or_insert(0.0) += value,
                name if MEMORY_METRICS.contains(&name) => cache = Some(value.max(cache.unwrap_or(0.0))),
                "nv_gpu_memory_used_bytes" => used += value,
                "nv_gpu_memory_total_bytes" => total += value,
                _other => {}
            }
        }
        let memory = cache.or_else(|| (total > 0.0).then(|| used / total));
        Self {
            calls: calls.map(|calls| calls as u32),
            memory_percent: memory.map(|share| (share.min(1.0) * 100.0).round() as u8),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_server_is_understood_and_nonsense_is_not() {
        let pages = [
            "# TYPE vllm:num_requests_running gauge\nvllm:num_requests_running{model_name=\"a b\"} 3.0\nvllm:num_requests_waiting{engine=\"0\"} 2\nvllm:kv_cache_usage_perc{engine=\"0\"} 0.25",
            "llamacpp:requests_processing 4 1700000000\nllamacpp:requests_deferred 1\nllamacpp:kv_cache_usage_ratio 0.25",
            "nv_inference_pending_request_count{model=\"m\",version=\"1\"} 5\nnv_inference_pending_request_count{model=\"other\"} 9\nnv_gpu_memory_used_bytes{gpu_uuid=\"x\"} 1e9\nnv_gpu_memory_total_bytes{gpu_uuid=\"x\"} 4e9",
        ];
        let headers = [
            "TEXT named_metrics.kv_cache_usage_perc=0.25, named_metrics.num_requests_waiting=5",
            r#"JSON {"mem_utilization": 0.25, "named_metrics": {"num_requests_waiting": 5.0}}"#,
        ];
        for gauges in pages
            .map(|page| ServerLoad::from_prometheus(page, "m"))
            .into_iter()
            .chain(headers.map(ServerLoad::from_orca))
        {
            assert_eq!(gauges, ServerLoad { calls: Some(5), memory_percent: Some(25) });
        }
        assert_eq!(
            ServerLoad::from_orca("TEXT mem_utilization=NaN, num_requests_waiting=-1, ="),
            ServerLoad::default()
        );
    }

    #[test]
    fn a_mutated_report_never_gives_more_than_full_memory() {
        let samples = [
            "vllm:num_requests_running{model=\"m\"} 3.0\nvllm:kv_cache_usage_perc{engine=\"0\"} 0.25",
            "nv_gpu_memory_used_bytes{gpu=\"x\"} 1e9\nnv_gpu_memory_total_bytes 4e9",
            r#"JSON {"mem_utilization": 0.25, "named_metrics": {"num_requests_waiting": 5.0}}"#,
        ];
        fuzzing::check_text(&samples, |text| {
            for load in [ServerLoad::from_prometheus(text, "m"), ServerLoad::from_orca(text)] {
                assert!(load.memory_percent.is_none_or(|percent| percent <= 100));
            }
        });
    }
}
