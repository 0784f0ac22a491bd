//! Loads an operator's credentials, and has central issue and renew them. The private key never leaves this machine.

use std::path::Path;
use std::time::Duration;

use base::{Name, Role, WallMs};
use central_api::{NewOperator, OperatorCertificate, OperatorRequest, routes};
use mesh::{CA_FILE, CERTIFICATE_FILE, CredentialsError, KEY_FILE, NodeCredentials, PeerCheck, pki};
use runtime::Host;

use crate::args::ReportArgs;
use crate::client::AdminClient;
use crate::context::{Identity, resolve};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files::{self, ReadAccess};
use crate::out;

/// A certificate with less validity left causes a warning.
const WARNING_PERIOD: Duration = Duration::from_secs(14 * 86_400);

/// The validity of a certificate that is renewed unasked, in days.
const RENEWAL_DAYS: u32 = 90;
/// A command renews an admin's certificate that has less validity left.
const RENEWAL_PERIOD: Duration = crate::pki::days_to_duration(RENEWAL_DAYS / 2);
/// The longest that such a renewal delays a command.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

const CREATE_HINT: &str = "create credentials with `portolan nodes pki issue --role operator`";

pub(crate) async fn load_credentials(host: &Host, dir: &Path) -> Result<NodeCredentials, CliError> {
    let credentials = NodeCredentials::load(host, dir).await.map_err(|error| {
        let is_expired = matches!(&error, CredentialsError::Invalid(why) if why.check == PeerCheck::Expired);
        CliError::local(error).hint(if is_expired { rotation_hint(dir) } else { CREATE_HINT.to_owned() })
    })?;
    let identity = credentials.identity();
    if identity.role == Role::Edge {
        let message = format!(
            "{} holds the certificate of {identity}, which does not have the operator role",
            dir.display()
        );
        return Err(CliError::new(ExitReason::Refused, message).hint(CREATE_HINT));
    }
    Ok(credentials)
}

/// `portolan nodes pki operator`.
pub fn issue(name: &Name, dir: &Path, days: u32, report: &ReportArgs) -> CliResult {
    if files::exists(&dir.join(CERTIFICATE_FILE)) {
        return Err(CliError::local(format!("{} already holds a certificate", dir.display()))
            .hint("choose another --out, or remove that directory"));
    }
    report.run(async |admin| {
        let key = pki::generate_key(&Host::real()).map_err(CliError::local)?;
        let public_key = pki::public_key(&key).map_err(CliError::local)?;
        let operator = Some(NewOperator { name: name.clone(), public_key });
        let signed =
            admin.send(routes::SIGN_OPERATOR_CERTIFICATE, &OperatorRequest { operator, days }).await?;
        files::make_dir(dir)?;
        files::write(&dir.join(KEY_FILE), &key, ReadAccess::Owner)?;
        files::write(&dir.join(CA_FILE), &signed.authorities, ReadAccess::All)?;
        files::write(&dir.join(CERTIFICATE_FILE), &signed.certificate, ReadAccess::All)?;
        print_certificate(&signed, dir, report.json)
    })
}

/// `portolan nodes pki renew`.
pub fn renew(days: u32, report: &ReportArgs) -> CliResult {
    let Identity::Certificate(dir) = resolve(&report.reach)?.identity else {
        return Err(CliError::new(ExitReason::Usage, "a token or a session has no certificate to renew")
            .hint("add --credentials DIR"));
    };
    report.run(async |admin| {
        print_certificate(&renew_in(&Host::real(), admin, &dir, days).await?, &dir, report.json)
    })
}

fn print_certificate(signed: &OperatorCertificate, dir: &Path, as_json: bool) -> CliResult {
    out::report(as_json, signed, || {
        let until = out::utc(signed.expires);
        out::line(format_args!(
            "{} holds the certificate of {}, valid until {until}",
            dir.display(),
            signed.name
        ));
        match signed.roles.as_deref() {
            Some([]) => out::line(format_args!(
                "It has no role. Give it one with `portolan auth roles create NAME --role ROLE --certificate {}`",
                signed.name
            )),
            Some(held) => out::line(format_args!("Its roles: {}", super::whoami::roles(held))),
            None => {}
        }
    })
}

/// Renews an admin's certificate in time, and otherwise warns before it expires. A failure never stops the command.
pub(crate) async fn renew_if_due(
    host: &Host,
    admin: &AdminClient,
    dir: &Path,
    credentials: &NodeCredentials,
) {
    if credentials.identity().role != Role::Operator {
        return;
    }
    let mut expires = credentials.expires();
    // The day of the last attempt, so that a mesh that refuses renewals audits one refusal a day.
    let marker = dir.join("renewal-tried");
    let today = (host.wall().as_millis() / 86_400_000).to_string();
    if pki::describe(&credentials.certificate()).is_ok_and(|info| is_due(info.begins, expires, host.wall()))
        && !files::read(&marker).is_ok_and(|day| day == today)
        && files::write(&marker, &today, ReadAccess::All).is_ok()
        && let Ok(Ok(renewed)) = host.timeout(RENEWAL_TIMEOUT, renew_in(host, admin, dir, RENEWAL_DAYS)).await
    {
        expires = renewed.expires;
    }
    if let Some(warning) = expiry_warning(dir, expires, host.wall()) {
        out::stderr_line(warning);
    }
}

/// A certificate that was issued for less than the default validity is meant to end.
fn is_due(begins: WallMs, expires: WallMs, now: WallMs) -> bool {
    expires.since(now) < RENEWAL_PERIOD && expires.since(begins) >= crate::pki::days_to_duration(RENEWAL_DAYS)
}

/// Replaces only `node.pem`, and only with a certificate that fits the key and the CAs in `dir`.
async fn renew_in(
    host: &Host,
    admin: &AdminClient,
    dir: &Path,
    days: u32,
) -> Result<OperatorCertificate, CliError> {
    let signed =
        admin.send(routes::SIGN_OPERATOR_CERTIFICATE, &OperatorRequest { operator: None, days }).await?;
    let current = NodeCredentials::load(host, dir).await.map_err(CliError::local)?.expires();
    if current > signed.expires {
        let message = format!("the certificate is kept: it is already valid until {}", out::utc(current));
        return Err(CliError::new(ExitReason::Refused, message).hint("renew it later, or raise --days"));
    }
    let key = files::read(&dir.join(KEY_FILE))?;
    NodeCredentials::from_pem(host, &signed.certificate, &key, &files::read(&dir.join(CA_FILE))?)
        .map_err(|error| CliError::local(error).hint("copy the mesh's current ca.pem into the directory"))?;
    files::rewrite(&dir.join(CERTIFICATE_FILE), &signed.certificate)?;
    Ok(signed)
}

fn expiry_warning(dir: &Path, expires: WallMs, now: WallMs) -> Option<String> {
    (expires.since(now) < WARNING_PERIOD).then(|| {
        let at = out::utc(expires);
        format!("warning: your operator certificate expires at {at}; {}", rotation_hint(dir))
    })
}

fn rotation_hint(dir: &Path) -> String {
    let dir = out::shell_quote(dir);
    format!(
        "renew it with `portolan nodes pki rotate --credentials {dir}` on the machine that has the CA, or have an admin run `portolan nodes pki operator` at any member"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_in_its_second_half_unless_it_is_short_lived() {
        let day = |day: u64| WallMs::from_millis(day * 86_400_000);
        let cases = [(90, 44), (90, 46), (30, 29)];
        assert_eq!(cases.map(|(expires, now)| is_due(day(0), day(expires), day(now))), [false, true, false]);
    }

    #[test]
    fn the_last_two_weeks_of_a_certificate_bring_a_warning_with_the_command() {
        let day = |day: u64| WallMs::from_millis(day * 86_400_000);
        assert_eq!(expiry_warning(Path::new("alice"), day(90), day(76)), None);
        let warning = expiry_warning(Path::new("alice"), day(90), day(77)).unwrap();
        assert!(
            warning.contains("1970-04-01") && warning.contains("rotate --credentials alice`"),
            "{warning}"
        );
    }
}
