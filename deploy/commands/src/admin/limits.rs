//! `portolan nodes limits`: shows or sets how limits without a scope are counted.

use central_api::{LimitDefault, LimitsRequest, routes};

use crate::args::ReportArgs;
use crate::failure::CliResult;
use crate::out;

pub fn run(default: Option<&str>, report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        if let Some(default) = default {
            let default = if default == "shared" { LimitDefault::Shared } else { LimitDefault::Edge };
            let changed: central_api::ChangeResponse =
                admin.send(routes::SET_LIMIT_DEFAULT, &LimitsRequest { default }).await?;
            if report.json {
                return super::print_json(&changed);
            }
            out::line(changed.text);
            return Ok(());
        }
        let limits = admin.call(routes::GET_LIMIT_DEFAULT).await?;
        out::report(report.json, &limits, || {
            out::line(match limits.default {
                LimitDefault::Shared => {
                    "default: shared (per region; replicas and provider keys across the mesh)"
                }
                LimitDefault::Edge => "default: edge (each node counts alone)",
            });
            out::line(format!("objects whose limits have no scope: {}", limits.unscoped));
        })
    })
}
