//! `portolan models register`: keeps a model server registered while it is healthy, and deregisters it on SIGTERM.

mod edges;
mod health;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Backoff, Mono, Name};
use egress::UpstreamTls;
use runtime::Host;
use serde_json::{Value, json};

use crate::args::registration::RegisterArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{environment, files, out, process};
use edges::{EdgeClient, EdgeError};
use health::HealthCheck;

const TOKEN_VARIABLE: &str = "PORTOLAN_REPLICA_TOKEN";
const CREDENTIAL_VARIABLE: &str = "PORTOLAN_REPLICA_CREDENTIAL";
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Interval of health checks while the server is not registered.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest and the longest delay before a refused registration is repeated.
const RETRY_DELAY: Backoff = Backoff { first: Duration::from_millis(500), cap: Duration::from_secs(10) };
/// Longer than an edge takes for the probe and the commit.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(90);
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which an unknown token is retried, because a new one may not have reached the edge yet.
const TOKEN_GRACE: Duration = Duration::from_secs(3);
/// The shortest timeout of a health check or a heartbeat.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The operations of the loop that leave the process.
trait Transport {
    async fn check_health(&self, timeout: Duration) -> Result<(), String>;
    async fn post(&self, action: &str, body: &Value, timeout: Duration) -> Result<Value, EdgeError>;
    fn report(&self, state: &str, detail: &str);
}

/// The real server, edges and terminal.
struct Connections {
    edges: EdgeClient,
    health: HealthCheck,
    as_json: bool,
}

/// The state of one server's registration.
struct Registrar<T> {
    host: Host,
    transport: T,
    announcement: Value,
    /// The ID of the registration, while the edges are believed to have it.
    id: Option<String>,
    /// Whether a request to register is in flight, and so may take effect.
    is_registering: bool,
    heartbeat_interval: Duration,
    retry_delay: Duration,
    /// The first time since the last success at which the edges did not know the token.
    token_unknown_since: Option<Mono>,
    /// The last state and detail that were reported.
    reported: (&'static str, String),
}

pub fn run(arguments: &RegisterArgs) -> CliResult {
    let token = token(arguments)?;
    let announcement = announcement(arguments)?;
    let authorities = arguments.ca.as_deref().map(files::read_authorities).transpose()?.unwrap_or_default();
    process::block_on(async {
        let host = environment::node_host();
        let tls = UpstreamTls::new(&host, authorities.as_bytes())
            .map_err(|error| CliError::new(ExitReason::Invalid, format!("--ca: {error}")))?;
        let transport = Connections {
            edges: EdgeClient::new(&host, &tls, &arguments.edges, &token)?,
            health: HealthCheck::new(&host, &tls, &arguments.url, arguments.health_url.as_deref())?,
            as_json: arguments.json,
        };
        let stop = process::signals(&host, false)?.stop;
        Box::pin(Registrar::new(&host, transport, announcement).run_until(stop.requested())).await
    })
}

fn token(arguments: &RegisterArgs) -> Result<String, CliError> {
    let text = match &arguments.token_file {
        Some(file) => files::read_secret(file, MAX_FILE_BYTES)?,
        None => environment::variable(TOKEN_VARIABLE)
            .map(|text| text.to_string_lossy().into_owned())
            .ok_or_else(|| {
                CliError::new(ExitReason::Usage, "no token was given")
                    .hint(format!("pass --token-file, or set {TOKEN_VARIABLE}"))
            })?,
    };
    let token = secret_text(&text);
    if !(1..=256).contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(CliError::new(ExitReason::Invalid, "the token is empty or malformed")
            .hint("give only the line that `portolan models replica-tokens create` printed"));
    }
    Ok(token.to_owned())
}

/// The edge checks the fields, so that there is one set of rules.
fn announcement(arguments: &RegisterArgs) -> Result<Value, CliError> {
    let map = |pairs: &[(Name, String)]| pairs.iter().cloned().collect::<BTreeMap<_, _>>();
    Ok(json!({
        "name": arguments.name,
        "url": arguments.url,
        "model": arguments.model,
        "region": arguments.region,
        "version": arguments.server_version,
        "schema": arguments.schema.as_deref().map_or_else(|| Ok(json!({})), schema)?,
        "tags": map(&arguments.tags),
        "resources": map(&arguments.resources),
        "weight": arguments.weight,
        "standby": arguments.standby,
        "concurrency": arguments.concurrency,
        "credential": credential(arguments)?,
    }))
}

fn credential(arguments: &RegisterArgs) -> Result<Option<String>, CliError> {
    let text = match &arguments.credential_file {
        Some(file) => Some(files::read_secret(file, MAX_FILE_BYTES)?),
        None => environment::variable(CREDENTIAL_VARIABLE)
            .map(|text| text.to_string_lossy().into_owned())
            .filter(|text| !text.is_empty()),
    };
    Ok(text.map(|text| secret_text(&text).to_owned()))
}

/// A secret without the byte order mark and the line end that editors add.
fn secret_text(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

fn schema(file: &std::path::Path) -> Result<Value, CliError> {
    let invalid = |why: String| CliError::new(ExitReason::Invalid, format!("{}{why}", file.display()));
    let parsed = settings::yaml(&files::read_limited(file, MAX_FILE_BYTES)?)
        .map_err(|error| invalid(format!(":{}:{}: {}", error.at.line, error.at.column, error.message)))?;
    let schema = central_core::yaml::json(&parsed).map_err(|why| invalid(format!(": {why}")))?;
    Some(schema)
        .filter(Value::is_object)
        .ok_or_else(|| invalid(": must be a mapping, such as `operations: [chat]`".to_owned()))
}

impl<T: Transport> Registrar<T> {
    fn new(host: &Host, transport: T, announcement: Value) -> Self {
        Self {
            host: host.clone(),
            transport,
            announcement,
            id: None,
            is_registering: false,
            heartbeat_interval: MIN_TIMEOUT,
            retry_delay: RETRY_DELAY.first,
            token_unknown_since: None,
            reported: ("", String::new()),
        }
    }

    /// Fails if the edges refuse in a way that a retry cannot change, or if the deregistration is not confirmed.
    async fn run_until(mut self, stop: impl Future<Output = ()>) -> CliResult {
        tokio::select! {
            biased;
            () = stop => {}
            error = self.keep_registered() => return Err(CliError::new(ExitReason::Refused, error.message)),
        }
        if self.id.is_none() && !self.is_registering {
            return Ok(());
        }
        match self.transport.post("deregister", &self.reference(), DEREGISTER_TIMEOUT).await {
            Err(error) if error.code != "registration_conflict" => Err(CliError::new(
                ExitReason::Unreachable,
                format!("the deregistration is not confirmed: {}", error.message),
            )
            .hint("the replica is removed once its heartbeats are missed")),
            _removed_or_replaced => {
                self.report("deregistered", String::new());
                Ok(())
            }
        }
    }

    async fn keep_registered(&mut self) -> EdgeError {
        loop {
            let started = self.host.now();
            let next = match self.transport.check_health(self.heartbeat_interval.max(MIN_TIMEOUT)).await {
                Err(why) => {
                    self.report("unhealthy", why);
                    Ok(started + POLL_INTERVAL)
                }
                Ok(()) if self.id.is_some() => self.heartbeat().await.map(|interval| started + interval),
                Ok(()) => self.register().await.map(|delay| self.host.now() + delay),
            };
            match next {
                Ok(next) => self.host.sleep_until(next).await,
                Err(permanent) => return permanent,
            }
        }
    }

    /// Returns the delay before the next step.
    async fn register(&mut self) -> Result<Duration, EdgeError> {
        self.is_registering = true;
        let response = self.transport.post("register", &self.announcement, REGISTER_TIMEOUT).await;
        self.is_registering = false;
        match response {
            Ok(accepted) => Ok(self.adopt(&accepted)),
            Err(error) if self.gives_up(&error) => Err(error),
            Err(error) => {
                self.report("not registered", error.message);
                let delay = self.retry_delay;
                self.retry_delay = RETRY_DELAY.after(delay);
                Ok(delay)
            }
        }
    }

    /// Returns the interval to the next step.
    async fn heartbeat(&mut self) -> Result<Duration, EdgeError> {
        match self
            .transport
            .post("heartbeat", &self.reference(), self.heartbeat_interval.max(MIN_TIMEOUT))
            .await
        {
            Ok(accepted) => Ok(self.adopt(&accepted)),
            Err(error) if error.code == "not_registered" => {
                self.id = None;
                self.report("removed", "registering again".to_owned());
                Ok(Duration::ZERO)
            }
            Err(error) if self.gives_up(&error) => Err(error),
            // The ID is kept after a conflict too, so that two servers with one name do not keep replacing each other.
            Err(error) => {
                self.report("heartbeat failed", error.message);
                Ok(self.heartbeat_interval)
            }
        }
    }

    fn gives_up(&mut self, error: &EdgeError) -> bool {
        if error.code != "invalid_api_key" {
            return error.is_permanent();
        }
        let now = self.host.now();
        now.since(*self.token_unknown_since.get_or_insert(now)) >= TOKEN_GRACE
    }

    /// Takes the ID and the heartbeat interval from an edge's response, and returns the interval.
    fn adopt(&mut self, accepted: &Value) -> Duration {
        let text = |field: &str| accepted.get(field).and_then(Value::as_str).unwrap_or_default();
        let interval = accepted.get("heartbeat_ms").and_then(Value::as_u64).unwrap_or_default();
        self.heartbeat_interval = Duration::from_millis(interval.clamp(250, 600_000));
        self.token_unknown_since = None;
        (self.id, self.retry_delay) = (Some(text("id").to_owned()), RETRY_DELAY.first);
        self.report(
            "registered",
            format!("replica {} of {} in {}", text("name"), text("model"), text("region")),
        );
        self.heartbeat_interval
    }

    fn reference(&self) -> Value {
        json!({ "name": self.announcement.get("name"), "id": self.id })
    }

    /// Reports only changes, so that a long outage prints one line.
    fn report(&mut self, state: &'static str, detail: String) {
        let current = (state, detail);
        if current != self.reported {
            self.transport.report(state, &current.1);
            self.reported = current;
        }
    }
}

impl Transport for Connections {
    async fn check_health(&self, timeout: Duration) -> Result<(), String> {
        self.health.run(timeout).await
    }

    async fn post(&self, action: &str, body: &Value, timeout: Duration) -> Result<Value, EdgeError> {
        self.edges.post(action, body, timeout).await
    }

    fn report(&self, state: &str, detail: &str) {
        match (self.as_json, detail) {
            (true, _) => out::line(json!({ "state": state, "detail": detail })),
            (false, "") => out::line(state),
            (false, _) => out::line(format_args!("{state}: {detail}")),
        }
    }
}
