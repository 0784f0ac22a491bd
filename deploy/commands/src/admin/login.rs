//! `portolan auth login` and `logout`: a session with an issuer of the mesh, kept in a context.

use std::time::Duration;

use central_api::{MeResponse, SignInIssuer, SignInResponse, routes};
use runtime::Host;
use serde_json::json;

use super::whoami;
use crate::args::login::{LoginArgs, LoginFlow, LogoutArgs};
use crate::client::{AdminClient, Bearer};
use crate::context::session::{self, LoginTarget};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::oauth::brokered::BrokeredLogin;
use crate::oauth::{PublicClient, Session, failure};
use crate::{environment, out, process};

/// Central sends up to four requests to the issuer before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub fn login(options: &LoginArgs) -> CliResult {
    let me = process::block_on(async { Ok(start_session(options).await?.1) })?;
    out::report(options.report.json, &me, || whoami::lines(&me).into_iter().for_each(out::line))
}

/// Signs in and saves the session. Returns a client with that session, and its user.
pub(crate) async fn start_session(options: &LoginArgs) -> Result<(AdminClient, MeResponse), CliError> {
    let target = LoginTarget::select(options.name.as_ref(), &options.report.reach, &environment::variable)?;
    let host = environment::node_host();
    let connect =
        |bearer| AdminClient::without_certificate(&host, &target.admin, target.ca.as_deref(), bearer);
    let mut admin = connect(Bearer::None)?;
    admin.set_timeout(RESPONSE_TIMEOUT);
    let SignInResponse { issuers } = admin.call(routes::GET_SIGN_IN).await?;
    let session =
        Box::pin(sign_in(&host, &admin, choose(&issuers, options.issuer.as_ref())?, options)).await?;
    let admin = connect(Bearer::Fixed(session.access_token.clone()))?;
    let me = admin.call(routes::GET_ME).await;
    let me = me.map_err(|error| match error.has_reason(ExitReason::Refused) && !session.is_brokered() {
        true => CliError::new(ExitReason::Refused, "central refused the issuer's access token").hint(
            "it must be a JWT for `sign_in.audience`; an admin finds the reason with `portolan audit list --category sign_in`",
        ),
        false => error,
    })?;
    // Central takes no part in such a sign-in.
    if !session.is_brokered() && !me.personal_tenants.is_empty() {
        admin.call(routes::RENEW_PERSONAL_KEYS).await?;
    }
    let name = target.name.clone();
    let is_short = session.refresh_token.is_none() && !session.is_brokered();
    target.store(session)?;
    out::stderr_line(format_args!("Signed in. The current context is {name}."));
    if is_short {
        out::stderr_line(
            "warning: the issuer gave no refresh token, so the session ends with the access token",
        );
    }
    if environment::variable(crate::context::TOKEN).is_some() {
        out::stderr_line("warning: PORTOLAN_TOKEN is set and overrides the session");
    }
    Ok((admin, me))
}

async fn sign_in(
    host: &Host,
    admin: &AdminClient,
    issuer: &SignInIssuer,
    options: &LoginArgs,
) -> Result<Session, CliError> {
    let brokered = BrokeredLogin { host, admin, issuer: &issuer.name };
    if options.flow == Some(LoginFlow::Browser) {
        return brokered.in_browser(options.port).await;
    }
    let refusal = if issuer.confidential || issuer.audience.is_empty() {
        match brokered.start(None).await {
            Ok(started) => match brokered.finish_device_flow(&started).await {
                // An issuer may refuse this flow to a client with a secret only at its end.
                Err(refusal) if refusal.message().contains("invalid_client") => refusal,
                finished => return finished,
            },
            Err(refusal) => refusal,
        }
    } else {
        let client = PublicClient::new(host);
        match client.begin_device_flow(issuer).await {
            Ok(grant) => return client.finish_device_flow(grant).await,
            Err(refusal) => refusal,
        }
    };
    if options.flow == Some(LoginFlow::Device) {
        return Err(refusal);
    }
    out::stderr_line(format_args!(
        "Using the browser flow, because the device flow is not available: {}",
        refusal.message()
    ));
    brokered.in_browser(options.port).await
}

/// Ends a session at central or at its issuer. Returns false if it had nothing to revoke.
async fn revoke(target: &LoginTarget, session: &Session) -> Result<bool, CliError> {
    let host = environment::node_host();
    if !session.is_brokered() {
        let revoked = PublicClient::new(&host).revoke(session).await;
        return revoked.map_err(|error| failure("revoke the refresh token", &error));
    }
    if host.wall() >= session.expires {
        return Ok(false);
    }
    let bearer = Bearer::Fixed(session.access_token.clone());
    let admin = AdminClient::without_certificate(&host, &target.admin, target.ca.as_deref(), bearer)?;
    Ok(admin.call(routes::DELETE_SIGN_IN_SESSION).await?.ended)
}

pub fn logout(options: &LogoutArgs) -> CliResult {
    let (target, ended) = session::remove(options.context.clone(), &environment::variable)?;
    let name = &target.name;
    let is_revoked = match &ended {
        Some(session) => process::block_on(async {
            let revoked = revoke(&target, session).await;
            if let Err(why) = &revoked {
                out::stderr_line(format_args!(
                    "warning: a copy of the session may still work: {}",
                    why.message()
                ));
            }
            Ok(revoked.unwrap_or(false))
        })?,
        None => false,
    };
    if options.json {
        out::json(&json!({"context": name, "signed_out": ended.is_some(), "revoked": is_revoked}));
    } else if ended.is_some() {
        out::line(format_args!("signed out of context {name}"));
    } else {
        out::line(format_args!("context {name} has no session"));
    }
    Ok(())
}

fn choose<'a>(issuers: &'a [SignInIssuer], named: Option<&base::Name>) -> Result<&'a SignInIssuer, CliError> {
    let chosen = match (issuers, named) {
        ([], _) => {
            return Err(CliError::new(ExitReason::Refused, "the mesh has no issuer for operators").hint(
                "an admin adds one with `sign_in` under `issuers`; see docs/operate/sso-roles-audit.md",
            ));
        }
        ([only], None) => Some(only),
        (_several, named) => issuers.iter().find(|issuer| Some(&issuer.name) == named),
    };
    chosen.ok_or_else(|| {
        let names: Vec<_> = issuers.iter().map(|issuer| issuer.name.as_str()).collect();
        CliError::new(ExitReason::Usage, format!("--issuer must be one of {}", names.join(", ")))
    })
}
