//! `portolan regions add`: prints the commands with which machines join.

use std::net::IpAddr;

use mesh::join::JoinToken;

use crate::admin::identities::{JoinLine, JoinTerms, join_line};
use crate::args::regions::AddRegionsArgs;
use crate::failure::CliResult;
use crate::out::{self, utc};

pub(super) fn run(options: &AddRegionsArgs) -> CliResult {
    let terms = JoinTerms { edge_only: options.edge_only, uses: options.uses, ttl_s: options.ttl };
    options.report.run(async |admin| {
        let mut lines = Vec::new();
        for region in &options.regions {
            lines.push(join_line(admin, region, terms).await?);
        }
        if lines.iter().any(has_only_loopback) {
            out::stderr_line(
                "warning: the mesh has only a loopback address, which other machines cannot reach; start \
                 `portolan serve` again with --advertise ADDRESS, and repeat this command",
            );
        }
        out::report(options.report.json, &lines, || {
            for JoinLine { region, command, expires, .. } in &lines {
                out::stderr_line(format_args!(
                    "Run this on the machine in {region} before {}:",
                    utc(*expires)
                ));
                out::line(command);
            }
            if !options.edge_only {
                out::stderr_line("A token works once, and gives full control of the mesh. Keep it secret.");
            }
        })
    })
}

fn has_only_loopback(line: &JoinLine) -> bool {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let token = line.token.parse::<JoinToken>().ok();
    let invitation = token.as_ref().and_then(JoinToken::machine);
    invitation.is_some_and(|invitation| invitation.members.iter().all(|(host, _port)| is_loopback(host)))
}
