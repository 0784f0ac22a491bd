//! `portolan auth tokens`: the tokens with which automation calls the admin API. `portolan auth transfer` changes their owner.

use central_api::{CreateAdminTokenRequest, CredentialTransfer, routes};

use super::whoami::roles;
use crate::args::login::{AdminTokensCommand, CreateAdminTokenArgs, TransferArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table, utc};

pub fn run(command: &AdminTokensCommand) -> CliResult {
    match command {
        AdminTokensCommand::Create(options) => options.report.run(async |admin| create(admin, options).await),
        AdminTokensCommand::List(report) => report.run(async |admin| list(admin, report.json).await),
        AdminTokensCommand::Revoke { name, confirm: ask, report } => report.run(async |admin| {
            confirm(
                &format!("Permanently revoke token {name} in the mesh at {}?", admin.address()),
                ask.yes,
            )?;
            let row = admin.call(routes::REVOKE_ADMIN_TOKEN.at(name)).await?;
            out::report(report.json, &row, || out::line(format_args!("revoked token {name}")))
        }),
    }
}

pub fn transfer(TransferArgs { only, from, dry_run, report }: &TransferArgs) -> CliResult {
    report.run(async |admin| {
        let request = CredentialTransfer { from: from.clone(), only: only.clone(), dry_run: *dry_run };
        let done = admin.send(routes::TRANSFER_CREDENTIALS, &request).await?;
        out::report(report.json, &done, || {
            done.credentials.iter().for_each(out::line);
            match (done.credentials.is_empty(), dry_run) {
                (true, _) => out::stderr_line(format_args!("{from} is the source of no valid credential.")),
                (false, true) => out::stderr_line("Nothing was changed."),
                (false, false) => out::stderr_line("These now last as long as your own access."),
            }
        })
    })
}

async fn create(admin: &AdminClient, options: &CreateAdminTokenArgs) -> CliResult {
    let request = CreateAdminTokenRequest {
        name: options.name.clone(),
        role: options.role.clone(),
        tenant: options.tenant.clone(),
        expires_in_s: Some(options.expires_in),
    };
    let created = admin.send(routes::CREATE_ADMIN_TOKEN, &request).await?;
    out::report(options.report.json, &created, || {
        out::line(&created.secret);
        out::stderr_line(format_args!(
            "Token {} ({}) expires at {} and is not shown again. Pass it in PORTOLAN_TOKEN.",
            created.token.name,
            roles(&created.token.roles),
            utc(created.token.expires)
        ));
    })
}

async fn list(admin: &AdminClient, as_json: bool) -> CliResult {
    let mut page = admin.call(routes::LIST_ADMIN_TOKENS).await?;
    let mut tokens = std::mem::take(&mut page.items);
    while let Some(cursor) = page.next.take() {
        page = admin
            .call(routes::LIST_ADMIN_TOKENS.query(format!("cursor={}", signing::percent_encode(&cursor))))
            .await?;
        tokens.append(&mut page.items);
    }
    out::report(as_json, &tokens, || {
        Table::of(&tokens)
            .column("name", |token| &token.name)
            .column("state", |token| &token.state)
            .column("roles", |token| roles(&token.roles))
            .column("created by", |token| &token.created_by)
            .column("expires", |token| utc(token.expires))
            .column("last used", |token| token.last_used.map_or_else(|| "never".to_owned(), utc))
            .build()
            .print_or("no tokens; create one with `portolan auth tokens create NAME --role ROLE`");
    })
}
