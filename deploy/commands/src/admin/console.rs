//! `portolan console`, and the sign-in links that `up` and `serve` print.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use central_api::{ConsoleLink, ConsoleLinkRequest, routes};
use settings::HostPort;

use crate::args::login::ConsoleArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::out::{self, utc};

/// The lifetime of a link that is printed at start-up, in seconds. Nobody may be watching at that moment.
const STARTUP_LINK_S: u64 = 3_600;

/// Describes such a link.
pub const STARTUP_LINK_NOTE: &str = "works once, within an hour";

pub fn run(options: &ConsoleArgs) -> CliResult {
    options.report.run(async |admin| {
        let (link, url) = find_console(admin, options).await?;
        out::report(options.report.json, &link, || {
            out::line(&url);
            out::stderr_line(format_args!(
                "This link signs one browser in as you, until {}.",
                utc(link.expires)
            ));
            if let Some(hint) = tunnel_hint(&url, admin.address()).filter(|_hint| options.url.is_none()) {
                out::stderr_line(hint);
            }
        })
    })
}

/// Creates a link at the first member that has a console.
async fn find_console(admin: &AdminClient, options: &ConsoleArgs) -> Result<(ConsoleLink, String), CliError> {
    let mut without = BTreeSet::new();
    for node in admin.prefer_each() {
        if without.contains(node) {
            continue;
        }
        let mut link = create_link(admin, options.expires_in).await?;
        link.url = options.url.as_ref().map(|url| format!("{url}#code={}", link.code)).or(link.url);
        if let Some(url) = link.url.clone() {
            return Ok((link, url));
        }
        without.insert(admin.address());
    }
    let asked = Vec::from_iter(without).join(" and at ");
    Err(CliError::local(format!("the central node at {asked} has no console"))
        .hint("add a [console] table to its central.toml, or give another node's console in --url"))
}

/// The way to a console on the loopback interface of the machine at `member`.
fn tunnel_hint(url: &str, member: &str) -> Option<String> {
    let console: SocketAddr = url.strip_prefix("http://")?.split('/').next()?.parse().ok()?;
    let member: HostPort = member.parse().ok()?;
    (console.ip().is_loopback() && !member.is_loopback()).then(|| {
        format!("From another machine, first run `ssh -L {}:{console} {}`.", console.port(), member.host)
    })
}

/// A link for the operator of a mesh that has just started.
pub async fn startup_link(admin: &AdminClient) -> Result<ConsoleLink, CliError> {
    create_link(admin, STARTUP_LINK_S).await
}

async fn create_link(admin: &AdminClient, seconds: u64) -> Result<ConsoleLink, CliError> {
    admin.send(routes::CREATE_CONSOLE_LINK, &ConsoleLinkRequest { expires_in_s: Some(seconds) }).await
}
