//! Calls the function of each command.

use crate::args::regions::RegionsCommand;
use crate::args::tree::{
    Auth, Budgets, Command, Config, Guardrails, Keys, Mcp, Models, Nodes, Process, Regions, Requests, Routes,
    Tenants, UsageCommand,
};
use crate::args::usage_store::UsageStoreCommand;
use crate::commands::{self, objects};
use crate::failure::CliResult;
use crate::{
    context, doctor, help, init, join, models, node, out, pki, probe, register, schemas, serve, tokenizer,
    up, validate,
};

pub(crate) fn run(command: Command) -> CliResult {
    match command {
        Command::Serve(options) => serve::run(options),
        Command::Up(options) => up::run(&options),
        Command::Console(options) => commands::console::run(&options),
        Command::Status { all, history, report } => commands::status(&report, all, history),
        Command::Doctor(options) => doctor::run(&options),
        Command::Providers(verb) => objects::run(&verb.0),
        Command::Models { command, json } => run_models(command, json),
        Command::Routes(Routes::Object(verb)) => objects::run(&verb.0),
        Command::Routes(Routes::Test(options)) => commands::route::run(options),
        Command::Routes(Routes::Rollout(command)) => commands::rollout::run(command),
        Command::Guardrails { command, report } => match command.unwrap_or(Guardrails::Results(report)) {
            Guardrails::Object(verb) => objects::run(&verb.0),
            Guardrails::Test(options) => commands::guardrails::run_test(&options),
            Guardrails::Results(report) => commands::guardrails::results(&report),
        },
        Command::Mcp(Mcp::Object(verb)) => objects::run(&verb.0),
        Command::Mcp(Mcp::Tools(command)) => commands::mcp::run(&command),
        Command::Cache(command) => commands::cache::run(&command),
        Command::Tenants(Tenants::Object(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Apps(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Prompts(verb)) => objects::run(&verb.0),
        Command::Tenants(Tenants::Erase(options)) => commands::content::erase(&options),
        Command::Keys(Keys::Object(verb)) => objects::run(&verb.0),
        Command::Keys(Keys::Lifecycle(command)) => commands::keys::run(&command),
        Command::People(command) => commands::people::run(&command),
        Command::Budgets { command: None, budget, report } => {
            commands::show_budgets(budget.as_ref(), &report)
        }
        Command::Budgets { command: Some(command), .. } => run_budgets(command),
        Command::Auth(command) => run_auth(command),
        Command::Requests(Requests::List(options)) => commands::requests::list(&options),
        Command::Requests(Requests::Content(command)) => commands::content::run(&command),
        Command::Requests(Requests::Capture(command)) => commands::capture::run(&command),
        Command::Explain(options) => commands::explain::run(&options),
        Command::Usage { command: None, totals } => commands::usage(&totals),
        Command::Usage { command: Some(command), .. } => run_usage(command),
        Command::Config { command, json } => run_config(command, json),
        Command::Reload(report) => serve::request::reload(&report),
        Command::Audit(command) => commands::audit::run(&command),
        Command::Backup(options) => crate::backup::run(&options),
        Command::Recover(mut options) => {
            if let Some(file) = &options.config {
                options.report.reach.admin =
                    vec![serve::state::reachable(node::central_config(file)?.admin).to_string()];
            }
            commands::removal::recover(&options)
        }
        Command::Regions { command: None, report } => commands::regions::run(RegionsCommand::List(report)),
        Command::Regions { command: Some(Regions::Object(verb)), .. } => objects::run(&verb.0),
        Command::Regions { command: Some(Regions::Traffic(command)), .. } => commands::regions::run(command),
        Command::Dns(command) => commands::dns::run(&command),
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
        Models::Placement(command) => commands::placement::run(command),
        Models::Register(options) => register::run(&options),
        Models::ReplicaTokens(command) => commands::replica_tokens::run(&command),
    }
}

fn run_budgets(command: Budgets) -> CliResult {
    match command {
        Budgets::Object(verb) => objects::run(&verb.0),
        Budgets::List(report) => commands::list_budgets(&report),
        Budgets::Correct(options) => commands::correct_budget(&options),
        Budgets::Leases(options) => commands::leases(&options),
        Budgets::Ledger(command) => commands::ledger(&command),
    }
}

fn run_auth(command: Auth) -> CliResult {
    match command {
        Auth::Issuers(verb) => objects::run(&verb.0),
        Auth::Roles(verb) => objects::run(&verb.0),
        Auth::Login(options) => commands::login::login(&options),
        Auth::Logout(options) => commands::login::logout(&options),
        Auth::Status(report) => commands::whoami::whoami(&report),
        Auth::Context(options) => context::run(options),
        Auth::Tokens(command) => commands::admin_tokens::run(&command),
        Auth::Transfer(options) => commands::admin_tokens::transfer(&options),
    }
}

fn run_usage(command: UsageCommand) -> CliResult {
    match command {
        UsageCommand::Receipts(options) => commands::receipts(&options),
        UsageCommand::Export(options) => commands::events::export_receipts(&options),
        UsageCommand::Bills(command) => commands::bills(&command),
        UsageCommand::Reprice(options) => commands::reprice::run(&options),
        UsageCommand::Currency(command) => commands::events::currency(&command),
        UsageCommand::Store(UsageStoreCommand::Migration(command)) => commands::usage_store::run(&command),
        UsageCommand::Store(UsageStoreCommand::Schema { config, server_version, json }) => {
            node::print_tables(&config, server_version, json)
        }
    }
}

fn run_config(command: Config, json: bool) -> CliResult {
    match command {
        Config::Show { kind, name, report } => commands::get(kind.as_deref(), name.as_deref(), &report),
        Config::Edit(options) => commands::edit::set(&options),
        Config::Delete(options) => commands::edit::delete(&options),
        Config::Plan { files, exit_code, report } => commands::plan(&files, exit_code, &report),
        Config::Export { take_over, report } => commands::export(take_over, &report),
        Config::Check { role, file } => node::check(role, &file, json),
        Config::Tokenizer { file, count } => tokenizer::check(&file, count.as_deref(), json),
        Config::Integrations(verb) => objects::run(&verb.0),
        Config::Zones(verb) => objects::run(&verb.0),
        Config::Init(options) => init::run(&options),
        Config::Import(command) => ::import::litellm::run(&command),
        Config::Validate(options) => validate::run(&options),
        Config::Apply { files, note, base, confirm, report } => {
            commands::apply(&files, &note, base, confirm.yes, &report)
        }
        Config::History(report) => commands::epochs(&report),
        Config::Rollback(options) => commands::rollback(&options),
        Config::Schema(options) => print_text(schemas::text(options.kind)),
        Config::Openapi => print_text(central::admin::openapi()),
        Config::Webhooks(command) => commands::events::webhooks(&command),
    }
}

fn run_nodes(command: Nodes) -> CliResult {
    match command {
        Nodes::Identities(command) => commands::identities::nodes(&command),
        Nodes::Join(options) => join::run(&options),
        Nodes::JoinTokens(command) => commands::identities::tokens(&command),
        Nodes::Members(command) => commands::members(command),
        Nodes::Pki { command, json } => pki::run(command, json),
        Nodes::Level { to, report } => commands::level(to, &report),
        Nodes::Limits { default, report } => commands::limits::run(default.as_deref(), &report),
        Nodes::Storage(command) => commands::storage::run(&command),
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
