//! OpenTelemetry's environment variables, which apply where a node's `[traces]` table is silent. As their specification
//! requires, a value that cannot be used is logged and ignored.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use runtime::Environment;
use settings::{CollectorConfig, OtlpProtocol};

use super::GRPC_PATH;

/// The default, and the limit of the exporter itself.
const TIMEOUT: Duration = Duration::from_secs(10);
const ALL_PER_MILLE: u16 = 1_000;

/// The place and the protocol of exports.
#[derive(Debug)]
pub(crate) struct CollectorTarget {
    pub(super) config: CollectorConfig,
    pub(super) protocol: OtlpProtocol,
    /// The whole URL of an export, without credentials.
    pub(super) url: String,
}

impl CollectorTarget {
    /// `None` if traces are off.
    pub(crate) fn resolve(environment: &Environment, table: Option<&CollectorConfig>) -> Option<Self> {
        if is(environment.get("OTEL_SDK_DISABLED"), "true") {
            return None;
        }
        let protocol = table.and_then(|table| table.protocol).or_else(|| {
            let (name, value) = exporter(environment, "PROTOCOL")?;
            or_warn(OtlpProtocol::from_name(value), &name, "`http/protobuf` or `grpc`")
        });
        match table {
            Some(table) => Some(Self::new(table.clone(), protocol.unwrap_or(OtlpProtocol::Http))),
            None => Self::of_variables(environment, protocol),
        }
    }

    fn new(config: CollectorConfig, protocol: OtlpProtocol) -> Self {
        let url = match protocol {
            OtlpProtocol::Http => config.traces_url(),
            OtlpProtocol::Grpc => [&config.endpoint, GRPC_PATH].concat(),
        };
        Self { config, protocol, url }
    }

    fn of_variables(environment: &Environment, protocol: Option<OtlpProtocol>) -> Option<Self> {
        let is_chosen =
            environment.list("OTEL_TRACES_EXPORTER").any(|name| name.eq_ignore_ascii_case("otlp"));
        let has_other = environment.get("OTEL_TRACES_EXPORTER").is_some() && !is_chosen;
        if has_other || is(environment.get("OTEL_TRACES_SAMPLER"), "always_off") {
            return None;
        }
        let local = if protocol == Some(OtlpProtocol::Grpc) {
            "http://localhost:4317"
        } else {
            "http://localhost:4318"
        };
        let (name, given) =
            exporter(environment, "ENDPOINT").or_else(|| is_chosen.then(|| (String::new(), local)))?;
        let is_insecure = is(exporter(environment, "INSECURE").map(|(_name, value)| value), "true");
        let scheme = if is_insecure { "http" } else { "https" };
        let url = if given.contains("://") { given.to_owned() } else { format!("{scheme}://{given}") };
        let config = or_warn(CollectorConfig::at(&url), &name, "an http or https URL without a query")?;
        // Several SDKs default to gRPC, so an environment that was written for them names only its port.
        let by_port =
            if config.endpoint.ends_with(":4317") { OtlpProtocol::Grpc } else { OtlpProtocol::Http };
        let mut target = Self::new(config, protocol.unwrap_or(by_port));
        // The variable of one signal holds the whole URL.
        if name.contains("TRACES") && target.protocol == OtlpProtocol::Http {
            let uri: http::Uri = url.parse().ok()?;
            target.url = format!(
                "{}://{}{}",
                uri.scheme_str()?,
                uri.authority()?.as_str().rsplit('@').next()?,
                uri.path()
            );
        }
        Some(target)
    }
}

/// The name and the value of an exporter's variable. That of traces takes precedence over the general one.
pub(super) fn exporter<'a>(environment: &'a Environment, option: &str) -> Option<(String, &'a str)> {
    let names = ["TRACES_", ""].map(|signal| format!("OTEL_EXPORTER_OTLP_{signal}{option}"));
    names.into_iter().find_map(|name| environment.get(&name).map(|value| (name, value)))
}

pub(super) fn timeout(environment: &Environment) -> Duration {
    let given = exporter(environment, "TIMEOUT")
        .and_then(|(name, value)| or_warn(value.parse::<u64>().ok(), &name, "milliseconds"));
    given.filter(|ms| *ms > 0).map_or(TIMEOUT, |ms| Duration::from_millis(ms).min(TIMEOUT))
}

/// The attributes of the node's resource. Of two with one key, the later counts.
pub(super) fn resource(environment: &Environment) -> Vec<(String, String)> {
    const NAME: &str = "OTEL_RESOURCE_ATTRIBUTES";
    let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
    let pairs = environment.get(NAME).unwrap_or_default().split(',').filter(|pair| !pair.trim().is_empty());
    let parsed = pairs.map(|pair| pair.split_once('=').map(|(key, value)| (decode(key), decode(value))));
    let mut all =
        or_warn(parsed.collect::<Option<Vec<_>>>(), NAME, "a list such as a=1,b=2").unwrap_or_default();
    all.extend(environment.get("OTEL_SERVICE_NAME").map(|name| ("service.name".to_owned(), name.to_owned())));
    all
}

/// The share of new traces that `OTEL_TRACES_SAMPLER` selects, in thousandths and rounded up.
pub fn sampled_per_mille(environment: &Environment) -> u16 {
    let sampler = environment.get("OTEL_TRACES_SAMPLER").unwrap_or("always_on").to_ascii_lowercase();
    let share = match sampler.trim_start_matches("parentbased_") {
        "always_on" => Some(1.0),
        "always_off" => Some(0.0),
        "traceidratio" => {
            let ratio = environment.get("OTEL_TRACES_SAMPLER_ARG").unwrap_or("1").parse::<f64>().ok();
            or_warn(
                ratio.filter(|ratio| (0.0..=1.0).contains(ratio)),
                "OTEL_TRACES_SAMPLER_ARG",
                "a number from 0 to 1",
            )
        }
        _other => or_warn(None, "OTEL_TRACES_SAMPLER", "`always_on`, `always_off` or `traceidratio`"),
    };
    let covers = |per_mille: &u16| f64::from(*per_mille) / f64::from(ALL_PER_MILLE) >= share.unwrap_or(1.0);
    (0..ALL_PER_MILLE).find(covers).unwrap_or(ALL_PER_MILLE)
}

fn is(value: Option<&str>, wanted: &str) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case(wanted))
}

fn or_warn<T>(parsed: Option<T>, variable: &str, expected: &str) -> Option<T> {
    if parsed.is_none() {
        tracing::warn!(variable, expected, "ignoring an environment variable");
    }
    parsed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_name_the_collector_unless_the_table_does() {
        let table = CollectorConfig::at("http://table");
        for (variables, table, expected) in [
            ("SERVICE_NAME=a", None, ""),
            ("*ENDPOINT=http://c/otlp/", None, "http://c/otlp/v1/traces"),
            ("*ENDPOINT=http://c *TRACES_ENDPOINT=http://me:pw@t/in/", None, "http://t/in/"),
            ("*ENDPOINT=c:4317 *INSECURE=true", None, "http://c:4317 by gRPC"),
            ("*ENDPOINT=c:443 *PROTOCOL=grpc", None, "https://c:443 by gRPC"),
            ("*ENDPOINT=http://c *PROTOCOL=http/json", None, "http://c/v1/traces"),
            ("*ENDPOINT=ftp://c", None, ""),
            ("*ENDPOINT=http://c TRACES_EXPORTER=none", None, ""),
            ("TRACES_EXPORTER=otlp", None, "http://localhost:4318/v1/traces"),
            ("*TRACES_ENDPOINT=http://c", table.as_ref(), "http://table/v1/traces"),
            ("SDK_DISABLED=TRUE", table.as_ref(), ""),
        ] {
            let url = CollectorTarget::resolve(&environment(variables), table).map(|target| target.url);
            assert_eq!(url.unwrap_or_default().replace(GRPC_PATH, " by gRPC"), expected, "{variables}");
        }
    }

    #[test]
    fn the_service_name_follows_the_other_attributes() {
        let all = resource(&environment("SERVICE_NAME=own RESOURCE_ATTRIBUTES=service.name=a,team=b%2Cc"));
        let all: Vec<_> = all.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(all, ["service.name=a", "team=b,c", "service.name=own"]);
    }

    #[test]
    fn a_sampler_that_cannot_be_used_selects_every_trace() {
        for (sampler, ratio, expected) in [
            ("parentbased_traceidratio", "0.25", 250),
            ("traceidratio", "0.00001", 1),
            ("parentbased_always_off", "", 0),
            ("traceidratio", "NaN", 1_000),
            ("xray", "", 1_000),
            ("", "", 1_000),
        ] {
            let variables = format!("TRACES_SAMPLER={sampler} TRACES_SAMPLER_ARG={ratio}");
            assert_eq!(sampled_per_mille(&environment(&variables)), expected, "{variables}");
        }
    }

    /// Names lack `OTEL_`, and `*` stands for `EXPORTER_OTLP_`.
    fn environment(variables: &str) -> Environment {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        Environment::new(
            pairs.map(|(name, value)| (format!("OTEL_{}", name.replace('*', "EXPORTER_OTLP_")), value)),
        )
    }
}
