//! `portolan auth tokens`: the tokens with which automation calls the admin API. `portolan auth transfer` changes their owner.

use central_api::{CreateAdminTokenRequest, CredentialTransfer, routes};

use super::whoami::roles;
use super::{print_json, with_admin};
use crate::args::login::{AdminTokensCommand, CreateAdminTokenArgs, TransferArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table, utc};

pub fn run(command: &AdminTokensCommand) -> CliResult {
    match command {
        AdminTokensCommand::Create(options) => {
            with_admin(&options.report.reach, |admin| async move { create(&admin, options).await })
        }
        AdminTokensCommand::List(report) => {
            with_admin(&report.reach, |admin| async move { list(&admin, report.json).await })
        }
        AdminTokensCommand::Revoke { name, confirm: ask, report } => {
            with_admin(&report.reach, |admin| async move {
                confirm(
                    &format!("Permanently revoke token {name} in the mesh at {}?", admin.address()),
                    ask.yes,
                )?;
                let row = admin.call(routes::REVOKE_ADMIN_TOKEN.at(name)).await?;
                if report.json {
                    return print_json(&row);
                }
                out::line(format_args!("revoked token {name}"));
                Ok(())
            })
        }
    }
}

pub fn transfer(TransferArgs { only, from, dry_run, report }: &TransferArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move {
        let request = CredentialTransfer { from: from.clone(), only: only.clone(), dry_run: *dry_run };
        let done = admin.send(routes::TRANSFER_CREDENTIALS, &request).await?;
        if report.json {
            return print_json(&done);
        }
        done.credentials.iter().for_each(out::line);
        match (done.credentials.is_empty(), dry_run) {
            (true, _) => out::stderr_line(format_args!("{from} is the source of no valid credential.")),
            (false, true) => out::stderr_line("Nothing was changed."),
            (false, false) => out::stderr_line("These now last as long as your own access."),
        }
        Ok(())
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
    if options.report.json {
        return print_json(&created);
    }
    out::line(&created.secret);
    out::stderr_line(format_args!(
        "Token {} ({}) expires at {} and is not shown again. Pass it in PORTOLAN_TOKEN.",
        created.token.name,
        roles(&created.token.roles),
        utc(created.token.expires.as_millis())
    ));
    Ok(())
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
    if as_json {
        return print_json(&tokens);
    }
    if tokens.is_empty() {
        out::line("no tokens; create one with `portolan auth tokens create NAME --role ROLE`");
        return Ok(());
    }
    let mut table = Table::new(&["name", "state", "roles", "created by", "expires", "last used"]);
    for token in tokens {
        table.row(vec![
            token.name.to_string(),
            token.state,
            roles(&token.roles),
            token.created_by,
            utc(token.expires.as_millis()),
            token.last_used.map_or_else(|| "never".to_owned(), |at| utc(at.as_millis())),
        ]);
    }
    table.print(0);
    Ok(())
}
