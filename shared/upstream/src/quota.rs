//! Parses a key's remaining quota from a provider's rate limit response headers.
//!
//! OpenAI and compatible APIs send `x-ratelimit-limit-requests`, `-remaining-requests`, `-reset-requests` and the same
//! for `-tokens`, with the time to a full reset as `1s`, `6m0s` or `28ms`
//! (<https://platform.openai.com/docs/guides/rate-limits>, read 2026-11-30). Azure sends resets in bare seconds, and −1
//! for unknown (<https://learn.microsoft.com/answers/questions/5625878>). Anthropic sends
//! `anthropic-ratelimit-requests-limit`, `-remaining`, `-reset` and the same for `tokens`, `input-tokens` and
//! `output-tokens`, with resets as RFC 3339 timestamps (<https://docs.anthropic.com/en/api/rate-limits>). The limits
//! apply to one model or a class of models. Unparsable values, and resets in the past or beyond [`MAX_RESET`], are
//! ignored.

use std::time::Duration;

use base::WallMs;
use jiff::Timestamp;

/// The longest reset time accepted. Limits span a few minutes at most, and an exhausted daily quota still shows as a
/// 429.
const MAX_RESET: Duration = Duration::from_secs(600);

/// The header names for one quota: limit, remaining and reset.
type QuotaHeaders = [&'static str; 3];

/// Header sets per field of [`ProviderQuota`]. The first that parses is used.
const REQUESTS: [QuotaHeaders; 2] = [
    ["x-ratelimit-limit-requests", "x-ratelimit-remaining-requests", "x-ratelimit-reset-requests"],
    [
        "anthropic-ratelimit-requests-limit",
        "anthropic-ratelimit-requests-remaining",
        "anthropic-ratelimit-requests-reset",
    ],
];
const TOKENS: [QuotaHeaders; 2] = [
    ["x-ratelimit-limit-tokens", "x-ratelimit-remaining-tokens", "x-ratelimit-reset-tokens"],
    [
        "anthropic-ratelimit-tokens-limit",
        "anthropic-ratelimit-tokens-remaining",
        "anthropic-ratelimit-tokens-reset",
    ],
];
const INPUT: [QuotaHeaders; 1] = [[
    "anthropic-ratelimit-input-tokens-limit",
    "anthropic-ratelimit-input-tokens-remaining",
    "anthropic-ratelimit-input-tokens-reset",
]];
const OUTPUT: [QuotaHeaders; 1] = [[
    "anthropic-ratelimit-output-tokens-limit",
    "anthropic-ratelimit-output-tokens-remaining",
    "anthropic-ratelimit-output-tokens-reset",
]];

/// The remainder of one provider quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaRemainder {
    /// The full quota, if reported.
    pub limit: Option<u64>,
    pub remaining: u64,
    /// Time until the quota is fully replenished.
    pub reset: Duration,
}

/// The quotas that one response reports for its key and model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProviderQuota {
    pub requests: Option<QuotaRemainder>,
    /// Tokens, input and output together.
    pub tokens: Option<QuotaRemainder>,
    /// Input tokens.
    pub input: Option<QuotaRemainder>,
    /// Output tokens.
    pub output: Option<QuotaRemainder>,
}

impl ProviderQuota {
    /// Parses the headers. `now` converts absolute reset times to durations.
    pub fn read<'a>(header: impl Fn(&'static str) -> Option<&'a str>, now: WallMs) -> Self {
        let first =
            |names: &[QuotaHeaders]| names.iter().find_map(|names| parse_remainder(*names, &header, now));
        Self {
            requests: first(&REQUESTS),
            tokens: first(&TOKENS),
            input: first(&INPUT),
            output: first(&OUTPUT),
        }
    }
}

fn parse_remainder<'a>(
    [limit, remaining, reset]: QuotaHeaders,
    header: &impl Fn(&'static str) -> Option<&'a str>,
    now: WallMs,
) -> Option<QuotaRemainder> {
    let number = |name| header(name)?.trim().parse::<u64>().ok();
    let reset = header(reset)?.trim();
    let reset = duration(reset).or_else(|| instant(reset, now))?;
    let is_plausible = |reset: &Duration| !reset.is_zero() && *reset <= MAX_RESET;
    let remaining = number(remaining)?;
    // Ignore a limit that is lower than the remainder.
    let limit = number(limit).filter(|limit| *limit >= remaining);
    Some(QuotaRemainder { limit, remaining, reset: Some(reset).filter(is_plausible)? })
}

/// Parses `6m0s`, `1.5s`, `28ms` or bare seconds.
fn duration(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(Duration::from_secs(seconds));
    }
    let mut rest = text;
    let mut sum = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at_checked(digits)?;
        let letters = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, next) = after.split_at_checked(letters)?;
        let seconds = match unit {
            "h" => 3_600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 0.001,
            "us" | "µs" => 0.000_001,
            "ns" => 0.000_000_001,
            _other => return None,
        };
        let part = Duration::try_from_secs_f64(number.parse::<f64>().ok()? * seconds).ok()?;
        (rest, sum) = (next, sum.checked_add(part)?);
    }
    (!text.is_empty()).then_some(sum)
}

fn instant(text: &str, now: WallMs) -> Option<Duration> {
    let at: Timestamp = text.parse().ok()?;
    Some(WallMs::from_millis(u64::try_from(at.as_millisecond()).ok()?).since(now))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// 2026-01-01T00:00:00Z.
    const NOW: WallMs = WallMs::from_millis(1_767_225_600_000);

    fn read(headers: &[(&str, &str)]) -> ProviderQuota {
        ProviderQuota::read(
            |name| headers.iter().find(|(names, _)| *names == name).map(|(_, value)| *value),
            NOW,
        )
    }

    fn tokens(remaining: &str, reset: &str) -> Option<(u64, Duration)> {
        let headers = [
            ("x-ratelimit-limit-tokens", "150000"),
            ("x-ratelimit-remaining-tokens", remaining),
            ("x-ratelimit-reset-tokens", reset),
        ];
        read(&headers).tokens.map(|quota| (quota.remaining, quota.reset))
    }

    #[test]
    fn each_provider_is_read_in_its_own_form() {
        let openai = read(&[
            ("x-ratelimit-limit-requests", "60"),
            ("x-ratelimit-remaining-requests", "59"),
            ("x-ratelimit-reset-requests", "1s"),
        ]);
        let requests = QuotaRemainder { limit: Some(60), remaining: 59, reset: Duration::from_secs(1) };
        assert_eq!(openai, ProviderQuota { requests: Some(requests), ..ProviderQuota::default() });
        let anthropic = read(&[
            ("anthropic-ratelimit-tokens-remaining", "0"),
            ("anthropic-ratelimit-tokens-reset", "2026-01-01T00:00:30Z"),
            ("anthropic-ratelimit-output-tokens-limit", "8000"),
            ("anthropic-ratelimit-output-tokens-remaining", "500"),
            ("anthropic-ratelimit-output-tokens-reset", "2026-01-01T01:01:00+01:00"),
        ]);
        let parse_remainder =
            |limit, remaining, s| Some(QuotaRemainder { limit, remaining, reset: Duration::from_secs(s) });
        let tokens = parse_remainder(None, 0, 30);
        let output = parse_remainder(Some(8_000), 500, 60);
        assert_eq!(anthropic, ProviderQuota { tokens, output, ..ProviderQuota::default() });
    }

    #[test]
    fn resets_are_spans_in_units_or_bare_seconds() {
        for (reset, ms) in [
            ("28ms", 28),
            ("6m0s", 360_000),
            ("1.5s", 1_500),
            ("2m59.56s", 179_560),
            ("9", 9_000),
            ("600s", 600_000),
        ] {
            assert_eq!(tokens("7", reset), Some((7, Duration::from_millis(ms))), "{reset}");
        }
    }

    #[test]
    fn what_is_absurd_is_taken_as_not_said() {
        for reset in ["", "s", "0s", "soon", "1d", "-3s", "1s2", "601s", "99999999999h", "1..2s", "m"] {
            assert_eq!(tokens("7", reset), None, "{reset}");
        }
        for reset in
            ["2025-12-31T23:59:59Z", "2026-01-01T00:00:00Z", "2026-01-01T00:10:01Z", "1960-01-01T00:00:00Z"]
        {
            assert_eq!(tokens("7", reset), None, "{reset}");
        }
        for remaining in ["-1", "", "many", "1e3", "99999999999999999999"] {
            assert_eq!(tokens(remaining, "1s"), None, "{remaining}");
        }
        assert_eq!(read(&[("x-ratelimit-remaining-requests", "0")]), ProviderQuota::default());
    }

    proptest! {
        /// No header value causes a panic or blocks a key for longer than `MAX_RESET`.
        #[test]
        fn anything_may_be_sent(remaining in "\\PC{0,12}", reset in "[0-9.hmsuµnT:Z+-]{0,16}") {
            let is_plausible = tokens(&remaining, &reset);
            prop_assert!(is_plausible.is_none_or(|(_, reset)| !reset.is_zero() && reset <= MAX_RESET));
        }
    }
}
