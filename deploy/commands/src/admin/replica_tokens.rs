//! `portolan models replica-tokens`: the tokens with which model servers register themselves.

use central_api::{ReplicaTokenRequest, ReplicaTokenRow, RevokeReplicaTokenRequest, routes};

use crate::args::registration::{CreateReplicaTokenArgs, ReplicaTokensCommand};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table, utc};

pub fn run(command: &ReplicaTokensCommand) -> CliResult {
    match command {
        ReplicaTokensCommand::Create(options) => {
            options.report.run(async |admin| create(admin, options).await)
        }
        ReplicaTokensCommand::List(report) => {
            report.run(async |admin| list(&admin.call(routes::LIST_REPLICA_TOKENS).await?, report.json))
        }
        ReplicaTokensCommand::Revoke { model, name, confirm: ask, report } => report.run(async |admin| {
            let at = admin.address();
            confirm(
                &format!("Revoke token {name} of {model} in the mesh at {at}, and remove its replicas?"),
                ask.yes,
            )?;
            let request = RevokeReplicaTokenRequest { model: model.clone(), name: name.clone() };
            let row = admin.send(routes::REVOKE_REPLICA_TOKEN, &request).await?;
            out::report(report.json, &row, || {
                out::line(format_args!(
                    "revoked token {name} of {model}; replicas removed: {}",
                    row.replicas
                ));
            })
        }),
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
    out::report(options.report.json, &created, || {
        out::line(&created.token);
        out::stderr_line(format_args!("Token {} of {} is not shown again.", created.name, created.model));
    })
}

fn list(tokens: &[ReplicaTokenRow], as_json: bool) -> CliResult {
    out::report(as_json, &tokens, || {
        if tokens.is_empty() {
            out::line("no tokens; create one with `portolan models replica-tokens create MODEL`");
            return;
        }
        let or_any = |all: Vec<&str>| if all.is_empty() { "any".to_owned() } else { all.join(", ") };
        Table::of(tokens)
            .column("model", |token| &token.model)
            .column("name", |token| &token.name)
            .column("regions", |token| or_any(token.regions.iter().map(base::RegionName::as_str).collect()))
            .column("addresses", |token| {
                or_any(token.networks.iter().chain(&token.domains).map(String::as_str).collect())
            })
            .column("replicas", |token| &token.replicas)
            .column("issued", |token| utc(token.issued))
            .column("by", |token| &token.by)
            .build()
            .print(0);
    })
}
