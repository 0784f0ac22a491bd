//! The rate limit headers of OpenAI's and Anthropic's APIs, for requests and for tokens.

use std::time::Duration;

use base::WallMs;
use bytes::BytesMut;
use dialect::ClientApi;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::RateLimitStatus;

/// The names of the limit, the remainder and the reset, for requests and for tokens.
type RateNames = [[HeaderName; 3]; 2];

static OPENAI: RateNames = [
    [
        HeaderName::from_static("x-ratelimit-limit-requests"),
        HeaderName::from_static("x-ratelimit-remaining-requests"),
        HeaderName::from_static("x-ratelimit-reset-requests"),
    ],
    [
        HeaderName::from_static("x-ratelimit-limit-tokens"),
        HeaderName::from_static("x-ratelimit-remaining-tokens"),
        HeaderName::from_static("x-ratelimit-reset-tokens"),
    ],
];

static ANTHROPIC: RateNames = [
    [
        HeaderName::from_static("anthropic-ratelimit-requests-limit"),
        HeaderName::from_static("anthropic-ratelimit-requests-remaining"),
        HeaderName::from_static("anthropic-ratelimit-requests-reset"),
    ],
    [
        HeaderName::from_static("anthropic-ratelimit-tokens-limit"),
        HeaderName::from_static("anthropic-ratelimit-tokens-remaining"),
        HeaderName::from_static("anthropic-ratelimit-tokens-reset"),
    ],
];

impl RateLimitStatus {
    /// The rate limit headers in the client's API.
    pub fn headers(&self, api: ClientApi, now: WallMs) -> HeaderMap {
        let mut headers = HeaderMap::new();
        self.add_headers(api, now, &mut headers);
        headers
    }

    /// Sets those headers in a response. Gemini's API has none of its own, and gets OpenAI's.
    pub fn add_headers(&self, api: ClientApi, now: WallMs, headers: &mut HeaderMap) {
        if self.requests.is_none() && self.tokens.is_none() {
            return;
        }
        let is_anthropic = api == ClientApi::Anthropic;
        let names = if is_anthropic { &ANTHROPIC } else { &OPENAI };
        // The values share one allocation.
        let mut text = BytesMut::with_capacity(128);
        let mut set = |name: &HeaderName, text: &mut BytesMut| {
            if let Ok(value) = HeaderValue::from_maybe_shared(text.split().freeze()) {
                headers.insert(name.clone(), value);
            }
        };
        for ([limit, remaining, reset], rate) in names.iter().zip([&self.requests, &self.tokens]) {
            let Some(rate) = rate else { continue };
            for (name, number) in [(limit, rate.limit), (remaining, rate.remaining)] {
                write_number(&mut text, number);
                set(name, &mut text);
            }
            let wait_ms = whole_millis(rate.reset);
            if is_anthropic {
                text.extend_from_slice(timestamp(now, wait_ms).as_bytes());
            } else {
                write_duration(&mut text, wait_ms);
            }
            set(reset, &mut text);
        }
    }
}

fn write_number(text: &mut BytesMut, number: u64) {
    text.extend_from_slice(number.format_into(&mut core::fmt::NumBuffer::new()).as_bytes());
}

/// Rounds up, as every reset does, so that clients do not retry too early.
fn whole_millis(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000).saturating_add(time.subsec_nanos().div_ceil(1_000_000).into())
}

/// Formats a duration as OpenAI does: `0s`, `12ms`, `1s`, `6m0s`, `1h0m0s`.
fn write_duration(text: &mut BytesMut, ms: u64) {
    let s = ms.div_ceil(1_000);
    let parts: &[(u64, &str)] = match (ms, s) {
        (1..=999, _) => &[(ms, "ms")],
        (_, 0..=59) => &[(s, "s")],
        (_, 60..=3_599) => &[(s / 60, "m"), (s % 60, "s")],
        (_, _) => &[(s / 3_600, "h"), (s / 60 % 60, "m"), (s % 60, "s")],
    };
    for (number, unit) in parts {
        write_number(text, *number);
        text.extend_from_slice(unit.as_bytes());
    }
}

/// Formats the end of a wait as RFC 3339, in whole seconds.
fn timestamp(now: WallMs, wait_ms: u64) -> String {
    let seconds = i64::try_from(now.as_millis().saturating_add(wait_ms).div_ceil(1_000)).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use edge_core::limits::RateStatus;

    use super::*;

    #[test]
    fn durations_are_written_as_openai_does_and_never_too_short() {
        let written = [0, 12, 1_000, 1_001, 59_001, 360_000, 86_400_000].map(|ms| {
            let mut text = BytesMut::new();
            write_duration(&mut text, ms);
            String::from_utf8(text.to_vec()).unwrap()
        });
        assert_eq!(written, ["0s", "12ms", "1s", "2s", "1m0s", "6m0s", "24h0m0s"]);
        assert_eq!(whole_millis(Duration::from_nanos(1)), 1);
    }

    #[test]
    fn each_api_gets_its_own_headers_for_the_rates_that_are_limited() {
        let rate = Some(RateStatus { limit: 60, remaining: 59, reset: Duration::from_millis(1_001) });
        let lines = |requests, tokens, api| -> Vec<String> {
            let headers =
                RateLimitStatus { requests, tokens }.headers(api, WallMs::from_millis(951_782_399_000));
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect()
        };
        let openai = [
            "x-ratelimit-limit-requests: 60",
            "x-ratelimit-remaining-requests: 59",
            "x-ratelimit-reset-requests: 2s",
        ];
        assert_eq!(lines(rate, None, ClientApi::Openai), openai);
        let anthropic = [
            "anthropic-ratelimit-tokens-limit: 60",
            "anthropic-ratelimit-tokens-remaining: 59",
            "anthropic-ratelimit-tokens-reset: 2000-02-29T00:00:01Z",
        ];
        assert_eq!(lines(None, rate, ClientApi::Anthropic), anthropic);
        assert!(lines(None, None, ClientApi::Openai).is_empty());
    }
}
