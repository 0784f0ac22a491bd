//! `portolan models available`: the models that a provider or a server offers.

use central_api::{ServerModelsRequest, routes};
use serde_json::Value;

use crate::admin::objects::cell;
use crate::args::AdminArgs;
use crate::failure::CliResult;
use crate::out::{self, Table};

const COLUMNS: [&str; 5] = ["name", "operations", "context", "price.input", "price.output"];

pub(super) fn run(source: &str, reach: &AdminArgs, as_json: bool) -> CliResult {
    reach.run(async |admin| {
        let found: Value = if source.contains("://") {
            let request = ServerModelsRequest { url: source.to_owned(), preset: None, credential: None };
            admin.send(routes::LIST_SERVER_MODELS.returning(), &request).await?
        } else {
            admin.call(routes::LIST_KNOWN_MODELS.at(source).returning()).await?
        };
        let mut table = Table::new(&COLUMNS);
        for model in found.get("models").and_then(Value::as_array).into_iter().flatten() {
            table.row(COLUMNS.iter().map(|path| cell(model, path)).collect());
        }
        if as_json {
            out::json(&found);
        } else if table.is_empty() {
            out::line("no models; for your own server, give its URL");
        } else {
            table.print(0);
            if let Some(date) = found.get("date").and_then(Value::as_str) {
                out::stderr_line(format_args!("Prices are dollars per million tokens, as listed on {date}."));
            }
        }
        Ok(())
    })
}
