//! `portolan models replica-tokens`: the tokens with which model servers register themselves.

use central_api::{ReplicaTokenRequest, ReplicaTokenRow, RevokeReplicaTokenRequest, routes};

use super::{print_json, with_admin};
use crate::args::registration::{CreateReplicaTokenArgs, ReplicaTokensCommand};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table, utc};

pub fn run(command: &ReplicaTokensCommand) -> CliResult {
    match command {
        ReplicaTokensCommand::Create(options) => {
            with_admin(&options.report.reach, |admin| async move { create(&admin, options).await })
        }
        ReplicaTokensCommand::List(report) => with_admin(&report.reach, |admin| async move {
            list(&admin.call(routes::LIST_REPLICA_TOKENS).await?, report.json)
        }),
        ReplicaTokensCommand::Revoke { model, name, confirm: ask, report } => {
            with_admin(&report.reach, |admin| async move {
                let at = admin.address();
                confirm(
                    &format!("Revoke token {name} of {model} in the mesh at {at}, and remove its replicas?"),
                    ask.yes,
                )?;
                let request = RevokeReplicaTokenRequest { model: model.clone(), name: name.clone() };
                let row = admin.send(routes::REVOKE_REPLICA_TOKEN, &request).await?;
                if report.json {
                    return print_json(&row);
                }
                out::line(format_args!(
                    "revoked token {name} of {model}; replicas removed: {}",
                    row.replicas
                ));
                Ok(())
            })
        }
    }
}

async fn create(admin: &AdminClient, options: &CreateReplicaTokenArgs) -> CliResult {
    let request = ReplicaTokenRequest {
        model: options.model.clone(),
        name: options.name.clone(),
        regions: options.regions.clone(),
        networks: options.networks.iter().map(ToString::to_string).collect(),
        domains: options.domains.clone(),
    };
    let created = admin.send(routes::CREATE_REPLICA_TOKEN, &request).await?;
    if options.report.json {
        return print_json(&created);
    }
    out::line(&created.token);
    out::stderr_line(format_args!("Token {} of {} is not shown again.", created.name, created.model));
    Ok(())
}

fn list(tokens: &[ReplicaTokenRow], as_json: bool) -> CliResult {
    if as_json {
        return print_json(&tokens);
    }
    if tokens.is_empty() {
        out::line("no tokens; create one with `portolan models replica-tokens create MODEL`");
        return Ok(());
    }
    let or_any = |all: Vec<&str>| if all.is_empty() { "any".to_owned() } else { all.join(", ") };
    let mut table = Table::new(&["model", "name", "regions", "addresses", "replicas", "issued", "by"]);
    for token in tokens {
        table.row(vec![
            token.model.to_string(),
            token.name.to_string(),
            or_any(token.regions.iter().map(base::RegionName::as_str).collect()),
            or_any(token.networks.iter().chain(&token.domains).map(String::as_str).collect()),
            token.replicas.to_string(),
            utc(token.issued.as_millis()),
            token.by.clone(),
        ]);
    }
    table.print(0);
    Ok(())
}
