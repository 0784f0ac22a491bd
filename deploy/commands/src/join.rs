//! `portolan nodes join`: gets a node's certificate from central with a token.
//!
//! The new key is saved before the request is sent. If the response is lost, the next run sends the same key, and central
//! answers it without using the token again.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use central_core::identities::IdentityRejection;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use mesh::join::JoinToken;
use mesh::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, MeshError, NodeCredentials, NodeIdentity, PeerCheck, pki};
use runtime::Host;
use settings::HostPort;
use wire::identity::{JoinRequest, JoinResponse};

use crate::args::identities::JoinArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files::{self, ReadAccess};
use crate::{out, process};

const TOKEN_VARIABLE: &str = "PORTOLAN_JOIN_TOKEN";
/// The key of a join that has not completed.
const PENDING_KEY_FILE: &str = "joining.key";
pub const MAX_TOKEN_FILE_BYTES: u64 = 16 * 1024;
/// Maximum number of addresses tried per name.
const MAX_ADDRESSES: usize = 8;
/// Delay between the attempts at successive addresses, so that usually only one central node is asked.
const STAGGER: Duration = Duration::from_millis(300);
/// Delay between rounds over all central nodes.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub const CLOCK_HINT: &str =
    "correct this machine's clock, as with `timedatectl set-ntp true`, and repeat the command";

/// The reason why no central node granted a join.
#[derive(Debug, thiserror::Error)]
pub enum JoinFailure {
    #[error("central refused the join: {0}")]
    Refused(String),
    #[error("no node has a central certificate from the token's CA, so the token was not sent\n  {0}")]
    Untrusted(String),
    #[error("central's certificate is not valid by this machine's clock, so the token was not sent\n  {0}")]
    Clock(String),
    /// The outcome is unknown.
    #[error("no central node is available\n  {0}")]
    Unavailable(String),
}

pub fn run(options: &JoinArgs) -> CliResult {
    process::block_on(async {
        let host = Host::real();
        check_holder(options)?;
        if let Ok(credentials) = NodeCredentials::load(&host, &options.out).await {
            return report(options, &credentials, false);
        }
        let token = read_token(options.token_file.as_deref())?;
        let credentials = Box::pin(join(&host, options, &token)).await?;
        report(options, &credentials, true)
    })
}

/// Refuses a directory that holds the credentials of another node, or a CA.
fn check_holder(options: &JoinArgs) -> CliResult {
    let content = match holder(&options.out) {
        Some(holder) if holder.node != options.name => format!("the certificate of {holder}"),
        _own_or_none if crate::pki::exists(&options.out) => "a CA".to_owned(),
        _own_or_none => return Ok(()),
    };
    Err(CliError::new(ExitReason::Invalid, format!("{} holds {content}", options.out.display()))
        .hint("give each node a directory of its own with --out"))
}

/// The identity in a directory's certificate, also if that has expired.
pub fn holder(dir: &Path) -> Option<NodeIdentity> {
    let certificate = files::read(&dir.join(CERTIFICATE_FILE)).ok()?;
    NodeIdentity::from_certificate(&pki::first_certificate(&certificate).ok()?).ok()
}

fn read_token(file: Option<&Path>) -> Result<JoinToken, CliError> {
    let (place, text) = match file {
        Some(file) => (file.display().to_string(), files::read_secret(file, MAX_TOKEN_FILE_BYTES)?),
        None => {
            #[expect(clippy::disallowed_methods, reason = "the executable reads the environment")]
            let text = std::env::var(TOKEN_VARIABLE).map_err(|_unset| {
                CliError::new(ExitReason::Usage, "no token was given").hint(format_args!(
                    "pass --token-file FILE or set {TOKEN_VARIABLE}; `portolan nodes join-tokens create` makes a token"
                ))
            })?;
            (TOKEN_VARIABLE.to_owned(), text)
        }
    };
    text.parse().map_err(|error| {
        CliError::new(ExitReason::Invalid, format!("the content of {place} {error}")).hint(
            "copy the whole line that `portolan nodes join-tokens create` printed, or create another token",
        )
    })
}

async fn join(host: &Host, options: &JoinArgs, token: &JoinToken) -> Result<NodeCredentials, CliError> {
    let dir = &options.out;
    let pending = options.out.join(PENDING_KEY_FILE);
    // The key of an expired certificate is kept, because central knows the name's holder by it.
    let usable = |path: &Path| files::read(path).ok().filter(|key| pki::public_key(key).is_ok());
    let saved = usable(&dir.join(KEY_FILE)).or_else(|| usable(&pending));
    let is_new_key = saved.is_none();
    let is_new_dir = !files::exists(dir);
    let key = saved.map_or_else(|| pki::generate_key(host), Ok).map_err(CliError::local)?;
    files::make_private_dir(dir)?;
    if is_new_key {
        files::write(&pending, &key, ReadAccess::Owner)?;
    }
    let public_key = pki::public_key(&key).map_err(CliError::local)?;
    let request = JoinRequest {
        name: options.name.clone(),
        secret: token.secret().to_vec(),
        public_key,
        machine: None,
    };
    let wait = Duration::from_secs(options.wait);
    let (certificate, authorities) = match redeem(host, &options.central, wait, token, &request).await {
        Ok(JoinResponse::Granted { certificate, authorities }) => (certificate, authorities),
        Ok(_other) => return Err(CliError::local("central sent an unexpected response")),
        Err(failure) => {
            let failure = explain(&failure);
            if is_new_key && failure.has_reason(ExitReason::Refused) {
                files::remove(&pending)?;
                if is_new_dir {
                    files::remove_empty_dir(dir);
                }
            }
            return Err(failure);
        }
    };
    let credentials = store_credentials(host, dir, &certificate, &key, &authorities).await?;
    files::remove(&pending)?;
    Ok(credentials)
}

fn explain(failure: &JoinFailure) -> CliError {
    let refused = CliError::new(ExitReason::Refused, failure);
    match failure {
        JoinFailure::Refused(_) => refused,
        JoinFailure::Clock(_) => refused.hint(CLOCK_HINT),
        JoinFailure::Untrusted(_) => refused.hint("check --central, and use a token that this mesh created with its current CA"),
        JoinFailure::Unavailable(_) => CliError::new(ExitReason::Unreachable, failure)
            .hint("if central runs, UDP is probably blocked: open its mesh port in both directions. --central takes mesh addresses (UDP), not admin addresses; repeat the command with the same --out"),
    }
}

/// Checks a granted certificate, and writes the files of a node into `dir`.
pub async fn store_credentials(
    host: &Host,
    dir: &Path,
    certificate: &str,
    key: &str,
    authorities: &str,
) -> Result<NodeCredentials, CliError> {
    let credentials = NodeCredentials::from_pem(host, certificate, key, authorities).map_err(|error| {
        CliError::local(format!("central's certificate cannot be used: {error}")).hint(CLOCK_HINT)
    })?;
    let created = host.disk().create_dir_all(dir).await;
    created
        .map_err(|error| CliError::local(format!("cannot create directory {}: {error}", dir.display())))?;
    files::write(&dir.join(KEY_FILE), key, ReadAccess::Owner)?;
    files::write(&dir.join(CA_FILE), authorities, ReadAccess::All)?;
    files::write(&dir.join(CERTIFICATE_FILE), certificate, ReadAccess::All)?;
    files::sync_dir(host, dir).await?;
    Ok(credentials)
}

/// Asks the nodes at `central` in rounds, none of which begins after `wait`. Returns the first grant.
pub async fn redeem(
    host: &Host,
    central: &[HostPort],
    wait: Duration,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<JoinResponse, JoinFailure> {
    let started = host.now();
    let may_retry = || host.now().since(started) < wait;
    // A refusal has no code. The rest of its text differs between releases.
    let name_taken = IdentityRejection::NameTaken(request.name.clone()).to_string();
    let is_name_taken = |why: &str| why.split(';').next() == name_taken.split(';').next();
    'retry: loop {
        let (addresses, mut failures) = resolve(host, central).await;
        let ask = async |(turn, at): (u32, SocketAddr)| {
            host.sleep(STAGGER * turn).await;
            (at, token.redeem(host, at, request).await)
        };
        let mut attempts: FuturesUnordered<_> = (0..).zip(addresses).map(ask).collect();
        let mut failed_checks = Vec::new();
        while let Some((at, response)) = attempts.next().await {
            match response {
                Ok(grant @ (JoinResponse::Granted { .. } | JoinResponse::Machine(_))) => return Ok(grant),
                // The name's holder may be about to expire.
                Ok(JoinResponse::Refused(why)) if is_name_taken(&why) && may_retry() => {
                    host.sleep(RETRY_DELAY).await;
                    continue 'retry;
                }
                Ok(JoinResponse::Refused(why)) => return Err(JoinFailure::Refused(why)),
                Ok(JoinResponse::Unavailable(why)) => failures.push(format!("{at}: {why}")),
                Err(error) => {
                    if let MeshError::Refused { check, .. } = &error {
                        failed_checks.push(*check);
                    }
                    failures.push(format!("{at}: {error}"));
                }
            }
        }
        let list = failures.join("\n  ");
        if failed_checks.len() == failures.len() {
            let is_clock = failed_checks
                .iter()
                .any(|check| matches!(check, PeerCheck::Expired | PeerCheck::NotYetValid));
            return Err(if is_clock { JoinFailure::Clock(list) } else { JoinFailure::Untrusted(list) });
        }
        if !may_retry() {
            return Err(JoinFailure::Unavailable(list));
        }
        host.sleep(RETRY_DELAY).await;
    }
}

/// The distinct addresses of `central` in order, and a message for each name that did not resolve.
async fn resolve(host: &Host, central: &[HostPort]) -> (Vec<SocketAddr>, Vec<String>) {
    let mut addresses = Vec::new();
    let mut failures = Vec::new();
    let mut seen = BTreeSet::new();
    for node in central {
        match host.lookup(&node.host, node.port).await {
            Ok(found) => {
                addresses.extend(found.into_iter().take(MAX_ADDRESSES).filter(|at| seen.insert(*at)));
            }
            Err(error) => failures.push(format!("{node}: {error}")),
        }
    }
    (addresses, failures)
}

fn report(options: &JoinArgs, credentials: &NodeCredentials, changed: bool) -> CliResult {
    let identity = credentials.identity();
    let expires = credentials.expires();
    if options.json {
        let result =
            serde_json::json!({ "identity": identity.to_string(), "expires": expires, "changed": changed });
        out::line(serde_json::to_string_pretty(&result).map_err(CliError::local)?);
    } else {
        let verb = if changed { "now holds" } else { "already holds" };
        out::line(format_args!(
            "{} {verb} the certificate of {identity}, valid until {}",
            options.out.display(),
            out::utc(expires)
        ));
    }
    Ok(())
}
