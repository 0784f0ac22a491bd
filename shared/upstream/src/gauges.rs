//! Parses the load that a model server reports, on its Prometheus metrics page or in an ORCA response header.
//!
//! The metric names come from the references of vLLM, `SGLang`, llama.cpp, TGI, TEI and Triton. Invalid values are ignored.

/// A model server's self-reported load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServerLoad {
    /// Running and queued requests, from all clients.
    pub calls: Option<u32>,
    /// The queued ones among them, if the server also counts those that run.
    pub waiting: Option<u32>,
    /// KV cache utilization in percent, or else GPU memory utilization.
    pub memory_percent: Option<u8>,
}

/// The meaning of a sample.
#[derive(Clone, Copy)]
enum Gauge {
    Running,
    Waiting,
    CacheShare,
    UsedBytes,
    TotalBytes,
}

impl ServerLoad {
    /// Parses Prometheus text format. Of Triton's per-model samples, only those of `model` count.
    pub fn from_prometheus(page: &str, model: &str) -> Self {
        // `SGLang` may repeat a count for every rank of a data-parallel group.
        let mut groups = std::collections::BTreeSet::new();
        Self::from_samples(page.lines().filter_map(|line| {
            let (name, rest) = line.trim_start().split_once(['{', ' ', '\t'])?;
            let (labels, value) = rest.rsplit_once('}').unwrap_or(("", rest));
            let gauge = Gauge::of(name, labels)?;
            // An ensemble's requests run in its TensorRT-LLM model, which has another name.
            let counts = (name.starts_with("nv_trt_llm") || is_of_model(labels, model))
                // Counts by priority come in addition to their total.
                && label(labels, "priority").is_none_or(str::is_empty)
                && (label(labels, "tp_rank").is_none() || groups.insert((name, label(labels, "dp_rank"))));
            counts.then_some((gauge, value.split_whitespace().next()?))
        }))
    }

    /// Parses the `endpoint-load-metrics` header in its `TEXT` or `JSON` format.
    pub fn from_orca(header: &str) -> Self {
        let fields = header.split_once(' ').map_or("", |(_format, fields)| fields);
        let fields = fields.split([',', '{', '}']).filter_map(|field| field.rsplit_once(['=', ':']));
        Self::from_samples(
            fields.filter_map(|(name, value)| Some((Gauge::of(name.trim_matches([' ', '"']), "")?, value))),
        )
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "not negative, and meant to saturate"
    )]
    fn from_samples<'a>(samples: impl Iterator<Item = (Gauge, &'a str)>) -> Self {
        let mut running = None;
        let mut waiting = None;
        let mut cache = None;
        let mut used = 0.0;
        let mut total = 0.0;
        for (gauge, value) in samples {
            let Some(value) =
                value.trim().parse::<f64>().ok().filter(|value| value.is_finite() && *value >= 0.0)
            else {
                continue;
            };
            match gauge {
                Gauge::Running => *running.get_or_insert(0.0) += value,
                Gauge::Waiting => *waiting.get_or_insert(0.0) += value,
                Gauge::CacheShare => cache = Some(value.max(cache.unwrap_or(0.0))),
                Gauge::UsedBytes => used += value,
                Gauge::TotalBytes => total += value,
            }
        }
        let memory = cache.or_else(|| (total > 0.0).then(|| used / total));
        Self {
            calls: running.or(waiting).map(|_| (running.unwrap_or(0.0) + waiting.unwrap_or(0.0)) as u32),
            waiting: running.and(waiting).map(|waiting| waiting as u32),
            memory_percent: memory.map(|share| (share.min(1.0) * 100.0).round() as u8),
        }
    }
}

impl Gauge {
    fn of(name: &str, labels: &str) -> Option<Self> {
        // Some releases and exporters write an underscore for the colon after the server's name.
        let bare = ["vllm_", "sglang_", "llamacpp_"].iter().find_map(|server| name.strip_prefix(server));
        Some(match bare.or_else(|| name.rsplit([':', '.']).next())? {
            "num_requests_running"
            | "num_running_reqs"
            | "requests_processing"
            | "tgi_batch_current_size" => Self::Running,
            "num_requests_waiting"
            | "num_queue_reqs"
            | "requests_deferred"
            | "tgi_queue_size"
            | "te_queue_size"
            | "nv_inference_pending_request_count" => Self::Waiting,
            "kv_cache_usage_perc"
            | "gpu_cache_usage_perc"
            | "token_usage"
            | "kv_cache_usage_ratio"
            | "kv_cache_utilization"
            | "mem_utilization" => Self::CacheShare,
            "nv_trt_llm_request_metrics" if label(labels, "request_type")? == "active" => Self::Running,
            "nv_trt_llm_request_metrics" if label(labels, "request_type")? == "waiting" => Self::Waiting,
            "nv_trt_llm_kv_cache_block_metrics" if label(labels, "kv_cache_block_type")? == "fraction" => {
                Self::CacheShare
            }
            "nv_gpu_memory_used_bytes" => Self::UsedBytes,
            "nv_gpu_memory_total_bytes" => Self::TotalBytes,
            _other => return None,
        })
    }
}

/// `model` may end in a version, which Triton has in a label of its own.
fn is_of_model(labels: &str, model: &str) -> bool {
    label(labels, "model").is_none_or(|named| {
        named == model
            || label(labels, "version")
                .is_some_and(|version| model.rsplit_once(':') == Some((named, version)))
    })
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels
        .split(',')
        .find_map(|label| Some(label.trim().strip_prefix(name)?.strip_prefix('=')?.trim_matches('"')))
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
            assert_eq!((gauges.calls, gauges.memory_percent), (Some(5), Some(25)));
        }
        assert_eq!(
            ServerLoad::from_orca("TEXT mem_utilization=NaN, num_requests_waiting=-1, ="),
            ServerLoad::default()
        );
    }

    #[test]
    fn each_request_counts_once_whatever_the_labels() {
        for page in [
            "tgi_queue_size 2\r\ntgi_batch_current_size 3\r\ntgi_batch_current_max_tokens 900",
            r#"sglang_num_running_reqs{dp_rank="0",tp_rank="0",priority="7"} 1
               sglang_num_running_reqs{dp_rank="0",tp_rank="0",priority=""} 2
               sglang_num_running_reqs{dp_rank="0",tp_rank="1",priority=""} 2
               sglang_num_running_reqs{dp_rank="1",tp_rank="2",priority=""} 1
               sglang_num_queue_reqs{dp_rank="0",tp_rank="0"} 2"#,
            r#"nv_inference_pending_request_count{model="m",version="1"} 9
               nv_inference_pending_request_count{model="m",version="2"} 1
               nv_trt_llm_request_metrics{model="tensorrt_llm",request_type="waiting"} 1
               nv_trt_llm_request_metrics{model="tensorrt_llm",request_type="max"} 512
               nv_trt_llm_request_metrics{model="tensorrt_llm",request_type="active"} 3"#,
        ] {
            let load = ServerLoad::from_prometheus(page, "m:2");
            assert_eq!((load.calls, load.waiting), (Some(5), Some(2)), "{page}");
        }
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
