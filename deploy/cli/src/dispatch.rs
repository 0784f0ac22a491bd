//! Calls the function of each command.

use commands::admin::{self, budgets, catalog, objects};
use commands::args::regions::RegionsCommand;
use commands::args::tree::{
    Auth, Budgets, Command, Config, Guardrails, Keys, Mcp, Models, Nodes, Process, Regions, Requests, Routes,
    Tenants, UsageCommand,
};
use commands::args::{BillsCommand, UsageStoreCommand};
use commands::failure::CliResult;
use commands::{context, help, init, join, models, out, pki, probe, register, schemas, tokenizer, validate};

use crate::{doctor, node, serve, up};

pub(crate) fn run(command: Command) -> CliResult {
    match command {
        Command::Serve(options) => serve::run(options),
        Command::Up(options) => up::run(&options),
        Command::Console(options) => admin::console::run(&options),
        Command::Status { all, history, report } => {
            report.run(async |client| admin::status::show(client, report.json, all, history).await)
        }
        Command::Doctor(options) => doctor::run(&options),
        Command::Providers(verb) => objects::run(&verb.0),
        Command::Models { command, json } => run_models(command, json),
        Command::Routes(Routes::Object(verb)) => objects::run(&verb.0),
        Command::Routes(Routes::Test(options)) => admin::route::run(options),
        Command::Routes(Routes::Rollout(command)) => admin::rollout::run(command),
        Command::Guardrails { command, report } => match command.unwrap_or(Guardrails::Results(report)) {
            Guardrails::Object(verb) => objects::run(&verb.0),
            Guardrails::Test(options) => admin::guardrails::run_test(&options),
            Guardrails::Results(report) => admin::guardrails::results(&report),
        },
        Command::Mcp(Mcp::Object(verb)) => objects::run(&verb.0),
        Command::Mcp(Mcp::Tools(command)) => admin::mcp::run(&command),
        Command::Cache(command) => admin::cache::run(&command),
        Command::Tenants(Tenants::Object(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Apps(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Prompts(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Erase(options)) => admin::content::erase(&options),
        Command::Keys(Keys::Object(verb)) => objects::run(&verb.0),
        Command::Keys(Keys::Lifecycle(command)) => admin::keys::run(&command),
        Command::People(command) => admin::people::run(&command),
        Command::Budgets { command: None, budget, report } => {
            report.run(async |client| budgets::show(client, budget.as_ref(), report.json).await)
        }
        Command::Budgets { command: Some(command), .. } => run_budgets(command),
        Command::Auth(command) => run_auth(command),
        Command::Requests(Requests::List(options)) => admin::requests::list(&options),
        Command::Requests(Requests::Content(command)) => admin::content::run(&command),
        Command::Requests(Requests::Capture(command)) => admin::capture::run(&command),
        Command::Explain(options) => admin::explain::run(&options),
        Command::Usage { command: None, totals } => {
            totals.chosen.report.run(async |client| admin::usage::show(client, &totals).await)
        }
        Command::Usage { command: Some(command), .. } => run_usage(command),
        Command::Config { command, json } => run_config(command, json),
        Command::Reload(report) => serve::request::reload(&report),
        Command::Audit(command) => admin::audit::run(&command),
        Command::Backup(options) => crate::backup::run(&options),
        Command::Recover(mut options) => {
            if let Some(file) = &options.config {
                options.report.reach.admin =
                    vec![serve::state::reachable(node::central_config(file)?.admin).to_string()];
            }
            admin::removal::recover(&options)
        }
        Command::Regions { command: None, report } => admin::regions::run(RegionsCommand::List(report)),
        Command::Regions { command: Some(Regions::Object(verb)), .. } => objects::run(&verb.0),
        Command::Regions { command: Some(Regions::Traffic(command)), .. } => admin::regions::run(command),
        Command::Dns(command) => admin::dns::run(&command),
        Command::Nodes(command) => run_nodes(command),
        Command::Process(command) => run_process(command),
        Command::Completions { shell } => {
            help::completions(shell);
            Ok(())
        }
        Command::Man { out } => help::man(&out),
    }
}

fn run_models(command: Models, json: bool) -> CliResult {
    match command {
        Models::Object(verb) => objects::run(&verb.0),
        Models::Inspect(command) => models::run(&command, json),
        Models::Groups(verb) => objects::run(&verb.0),
        Models::Prices(command) => ::import::prices::run(&command),
        Models::Dialects => {
            models::dialects(json);
            Ok(())
        }
        Models::Placement(command) => admin::placement::run(command),
        Models::Register(options) => register::run(&options),
        Models::ReplicaTokens(command) => admin::replica_tokens::run(&command),
    }
}

fn run_budgets(command: Budgets) -> CliResult {
    match command {
        Budgets::Object(verb) => objects::run(&verb.0),
        Budgets::List(report) => report.run(async |client| budgets::list(client, None, report.json).await),
        Budgets::Correct(options) => {
            options.report.run(async |client| budgets::correct(client, &options).await)
        }
        Budgets::Leases(options) => admin::leases::run(&options),
        Budgets::Ledger(command) => admin::ledger::run(&command),
    }
}

fn run_auth(command: Auth) -> CliResult {
    match command {
        Auth::Issuers(verb) => objects::run(&verb.0),
        Auth::Roles(verb) => objects::run(&verb.0),
        Auth::Login(options) => admin::login::login(&options),
        Auth::Logout(options) => admin::login::logout(&options),
        Auth::Status(report) => admin::whoami::whoami(&report),
        Auth::Context(options) => context::run(options),
        Auth::Tokens(command) => admin::admin_tokens::run(&command),
        Auth::Transfer(options) => admin::admin_tokens::transfer(&options),
    }
}

fn run_usage(command: UsageCommand) -> CliResult {
    match command {
        UsageCommand::Receipts(options) => {
            options.chosen.report.run(async |client| admin::receipts::show(client, &options).await)
        }
        UsageCommand::Export(options) => admin::events::export_receipts(&options),
        UsageCommand::Bills(BillsCommand::Check(options)) => {
            options.report.run(async |client| admin::bills::check(client, &options).await)
        }
        UsageCommand::Reprice(options) => admin::reprice::run(&options),
        UsageCommand::Currency(command) => admin::events::currency(&command),
        UsageCommand::Store(UsageStoreCommand::Migration(command)) => admin::usage_store::run(&command),
        UsageCommand::Store(UsageStoreCommand::Schema { config, server_version, json }) => {
            node::print_tables(&config, server_version, json)
        }
    }
}

fn run_config(command: Config, json: bool) -> CliResult {
    match command {
        Config::Show { kind, name, report } => report
            .run(async |client| catalog::get(client, kind.as_deref(), name.as_deref(), report.json).await),
        Config::Edit(options) => admin::edit::set(&options),
        Config::Delete(options) => admin::edit::delete(&options),
        Config::Plan { files, exit_code, report } => {
            report.run(async |client| catalog::plan(client, &files, exit_code, &report).await)
        }
        Config::Export { take_over, report } => {
            report.run(async |client| catalog::export(client, take_over, report.json).await)
        }
        Config::Check { role, file } => node::check(role, &file, json),
        Config::Tokenizer { file, count } => tokenizer::check(&file, count.as_deref(), json),
        Config::Integrations(verb) => objects::run(&verb.0),
        Config::Zones(verb) => objects::run(&verb.0),
        Config::Init(options) => init::run(&options),
        Config::Import(command) => ::import::litellm::run(&command),
        Config::Validate(options) => validate::run(&options),
        Config::Apply { files, note, base, confirm, report } => report
            .run(async |client| catalog::apply(client, &files, &note, base, confirm.yes, report.json).await),
        Config::History(report) => report.run(async |client| catalog::epochs(client, report.json).await),
        Config::Rollback(options) => {
            options.report.run(async |client| catalog::rollback(client, &options).await)
        }
        Config::Schema(options) => print_text(schemas::text(options.kind)),
        Config::Openapi => print_text(central::admin::openapi()),
        Config::Webhooks(command) => admin::events::webhooks(&command),
    }
}

fn run_nodes(command: Nodes) -> CliResult {
    match command {
        Nodes::Identities(command) => admin::identities::nodes(&command),
        Nodes::Join(options) => join::run(&options),
        Nodes::JoinTokens(command) => admin::identities::tokens(&command),
        Nodes::Members(command) => admin::members::run(&command),
        Nodes::Pki { command, json } => pki::run(command, json),
        Nodes::Level { to, report } => {
            report.run(async |client| catalog::raise_level(client, to, report.json).await)
        }
        Nodes::Limits { default, report } => admin::limits::run(default.as_deref(), &report),
        Nodes::Storage(command) => admin::storage::run(&command),
        Nodes::Demo(options) => node::demo(options),
        Nodes::Process(command) => run_process(command),
    }
}

fn run_process(command: Process) -> CliResult {
    match command {
        Process::Probe(options) => probe::run(&options),
        Process::Edge(options) => node::edge(&options),
        Process::Central(options) => node::central(&options),
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is a whole command")]
fn print_text(text: &str) -> CliResult {
    out::raw(text);
    Ok(())
}

#[cfg(test)]
mod tests {
    /// The commands' client suggests `portolan recover` when it finds these words, and cannot import the error.
    #[test]
    fn a_lack_of_leader_has_the_words_that_the_client_looks_for() {
        assert!(central::consensus::ProposeError::NoLeader.to_string().contains("central has no leader"));
    }
}
