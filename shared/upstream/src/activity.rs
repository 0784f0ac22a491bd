//! Tells a model server that hangs from one that is slow or full, by its metrics.
//!
//! Neither answers a probe. But a working server counts tokens, or at least lists the requests that it holds.

use std::time::Duration;

use base::Mono;

/// Metrics that change with every step of the engine. Those of other servers change only when a request ends.
const STEP_COUNTERS: [&str; 2] = ["vllm:generation_tokens_total", "llamacpp:n_decode_total"];
/// Metrics that also change during a long prefill.
const PREFILL_METRICS: [&str; 3] =
    ["vllm:prompt_tokens_total", "vllm:kv_cache_usage_perc", "vllm:gpu_cache_usage_perc"];
const SLEEP_STATE: &str = "vllm:engine_sleep_state";

/// The activity of a server's engine, according to its recent metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct EngineActivity {
    /// A checksum of the metrics that show work.
    progress: Option<u32>,
    /// The first and the last of the consecutive reports without work.
    idle: Option<(Mono, Mono)>,
    reports_sleep: bool,
    /// Whether the server has answered a call while it reported sleep.
    is_sleep_refuted: bool,
}

impl EngineActivity {
    /// Reads a Prometheus page, which lists `calls` running and queued requests.
    pub fn observe(&mut self, page: &str, calls: Option<u32>, now: Mono) {
        let mut checksum = crc32fast::Hasher::new();
        let mut counts_steps = false;
        let mut is_awake = None;
        for line in page.lines() {
            let Some((name, rest)) = line.split_once(['{', ' ']) else { continue };
            let (labels, rest) = rest.rsplit_once('}').unwrap_or(("", rest));
            let value = rest.split_whitespace().next().unwrap_or_default();
            if STEP_COUNTERS.contains(&name) || PREFILL_METRICS.contains(&name) {
                counts_steps |= STEP_COUNTERS.contains(&name);
                checksum.update(value.as_bytes());
            } else if name == SLEEP_STATE && labels.contains("sleep_state=\"awake\"") {
                *is_awake.get_or_insert(false) |= value.parse::<f64>() != Ok(0.0);
            }
        }
        let progress = counts_steps.then(|| checksum.finalize());
        let is_idle = if counts_steps { progress == self.progress } else { calls == Some(0) };
        self.progress = progress;
        self.idle = is_idle.then(|| (self.idle.map_or(now, |(first, _last)| first), now));
        self.reports_sleep = is_awake == Some(false);
        self.is_sleep_refuted &= self.reports_sleep;
    }

    /// Records that the server has answered a call.
    pub const fn record_answer(&mut self) {
        (self.idle, self.is_sleep_refuted) = (None, self.reports_sleep);
    }

    /// Whether all of the server's engines are in sleep mode.
    pub const fn is_asleep(&self) -> bool {
        self.reports_sleep && !self.is_sleep_refuted
    }

    /// For how long after `start` the server is known to have done no work.
    pub fn idle_after(&self, start: Mono) -> Duration {
        self.idle.map_or(Duration::ZERO, |(first, last)| last.since(first.max(start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_idle_if_its_counters_stand_still_or_else_if_it_lists_no_request() {
        let idle_s = |page: &str, calls| {
            let mut activity = EngineActivity::default();
            for second in 0..10 {
                let now = Mono::ZERO + Duration::from_secs(second);
                activity.observe(&page.replace('N', &second.to_string()), calls, now);
            }
            activity.idle_after(Mono::ZERO + Duration::from_secs(2)).as_secs()
        };
        assert_eq!(idle_s("vllm:generation_tokens_total{engine=\"0\"} 7 N", Some(9)), 7);
        assert_eq!(idle_s("vllm:generation_tokens_total 7\nvllm:kv_cache_usage_perc 0.N", Some(9)), 0);
        assert_eq!(idle_s("llamacpp:n_decode_total N", Some(0)), 0);
        assert_eq!([Some(0), Some(1), None].map(|calls| idle_s("", calls)), [7, 0, 0]);
    }

    #[test]
    fn a_server_sleeps_if_all_engines_say_so_and_it_does_not_answer() {
        let page = |engines: [u8; 2]| {
            engines.map(|awake| format!("{SLEEP_STATE}{{sleep_state=\"awake\"}} {awake}.0\n")).concat()
        };
        let mut activity = EngineActivity::default();
        for (engines, is_asleep) in [([0, 0], true), ([0, 0], false), ([1, 0], false), ([0, 0], true)] {
            activity.observe(&page(engines), None, Mono::ZERO);
            assert_eq!(activity.is_asleep(), is_asleep);
            activity.record_answer();
        }
    }
}
