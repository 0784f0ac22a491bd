//! The `real` command: runs a scenario with real processes.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use central::api::LedgerRow;
use clap::Args;

use super::{CliError, ReportArgs, output};
use crate::files;
use crate::real::{self, NetworkMode, RealOptions, RealOutcome};
use crate::report::{self, ReportedRun, SweepReport};
use crate::scenario::Scenario;
use crate::schedule::Schedule;

/// The exit code of a run on a machine that was too busy for it: it says nothing.
const VOID: u8 = 3;

/// Run one scenario with real processes, in network namespaces when run as root.
#[derive(Debug, Args)]
pub(super) struct RealArgs {
    /// Scenario file.
    file: PathBuf,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Path of the `portolan` binary.
    #[arg(long, default_value = "target/release/portolan")]
    portolan: PathBuf,
    /// The binary to upgrade to, for scenarios with upgrades; `--portolan` is then the older release.
    #[arg(long)]
    next: Option<PathBuf>,
    /// Use the loopback device instead of namespaces, even as root. Supports fewer faults.
    #[arg(long)]
    loopback: bool,
    /// Print the outcome of every call.
    #[arg(long)]
    calls: bool,
    #[command(flatten)]
    out: ReportArgs,
}

impl RealArgs {
    pub(super) fn run(self) -> Result<ExitCode, CliError> {
        let scenario = Scenario::load(&self.file)?;
        let ground = if self.loopback { NetworkMode::Loopback } else { real::prepare() };
        let how = RealOptions {
            portolan: self.portolan.clone(),
            next: self.next.clone(),
            out: self.out.out.clone(),
            ground,
        };
        let old = self.out.compare.as_deref().map(output::report).transpose()?;
        let mut sum = SweepReport::default();
        let mut voids = 0u64;
        let mut failed = 0u64;
        for seed in self.seed..self.seed.saturating_add(self.seeds) {
            let schedule = Schedule::draw(&scenario, seed);
            let outcome = real::play(&scenario, &schedule, &how)?;
            let run = ReportedRun::from(&outcome);
            let mut report = SweepReport::default();
            report.count(&scenario, &run, None);
            self.tell(&schedule, &outcome)?;
            figures(&report)?;
            conclude(&outcome)?;
            keep(&mut report, &outcome.logs, old.as_ref())?;
            if outcome.lateness.is_void() {
                voids += 1;
                sum.leave_out(&scenario, &run);
            } else {
                failed += u64::from(!outcome.violations.is_empty());
                sum.count(&scenario, &run, self.out.draw);
            }
        }
        if self.seeds > 1 {
            let name = &scenario.name;
            let runs = self.seeds;
            output::say(&format!("\n{name}: {runs} runs, {failed} failed, {voids} void and left out"))?;
            figures(&sum)?;
            for short in sum.scenarios.values().flat_map(report::ScenarioReport::short_of) {
                failed += 1;
                output::say(&format!("  FAILED {short}"))?;
            }
            keep(&mut sum, &self.out.out.join("real").join(name), old.as_ref())?;
        }
        Ok(match (failed, voids) {
            (0, 0) => ExitCode::SUCCESS,
            (0, _) => ExitCode::from(VOID),
            (_, _) => ExitCode::FAILURE,
        })
    }

    fn tell(&self, schedule: &Schedule, outcome: &RealOutcome) -> Result<(), CliError> {
        let mut out = io::stdout().lock();
        let ms = |at: base::Mono| at.as_nanos() / 1_000_000;
        writeln!(
            out,
            "{} seed {}, real processes, load of the machine {}",
            schedule.scenario,
            schedule.seed,
            load()
        )?;
        for struck in &outcome.evidence.history.struck {
            let healed = struck.healed.map_or_else(|| "the end".to_owned(), |at| format!("{} ms", ms(at)));
            let what = struck.what;
            let machines = struck.machines.join(", ");
            let at = ms(struck.at);
            writeln!(out, "{what} struck {machines} at {at} ms until {healed}")?;
        }
        if self.calls {
            for call in &outcome.evidence.history.calls {
                writeln!(out, "{call:?}")?;
            }
            for write in &outcome.evidence.history.writes {
                writeln!(out, "{write:?}")?;
            }
        }
        Ok(())
    }
}

/// Says what a report's runs measured.
fn figures(report: &SweepReport) -> Result<(), CliError> {
    for sum in report.scenarios.values() {
        output::say(&format!("calls: {}", output::calls(sum)))?;
        output::figures(sum)?;
    }
    Ok(())
}

/// Says how a run ended.
fn conclude(outcome: &RealOutcome) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    for row in outcome.evidence.ledger.iter().flat_map(|ledger| &ledger.rows) {
        writeln!(out, "{}", books(row))?;
    }
    match outcome.evidence.converged {
        Some(took) => writeln!(out, "whole again {} ms after the last heal", took.as_millis())?,
        None => writeln!(out, "not whole again in time")?,
    }
    writeln!(out, "marks {:?}", outcome.marks)?;
    for skipped in &outcome.skipped {
        writeln!(out, "skipped: {skipped}")?;
    }
    writeln!(out, "links: {}", outcome.lateness)?;
    for violation in &outcome.violations {
        writeln!(out, "VIOLATED {}: {}", violation.invariant, violation.what)?;
    }
    writeln!(out, "logs in {}", outcome.logs.display())?;
    if outcome.lateness.is_void() {
        writeln!(
            out,
            "VOID: packets left the link emulator more than 5 ms late at the 99th percentile; \
             this machine is too busy, and the run says nothing"
        )?;
    }
    Ok(())
}

/// Writes a report to `directory`, and says where the page is.
fn keep(report: &mut SweepReport, directory: &Path, old: Option<&SweepReport>) -> Result<(), CliError> {
    report.sign();
    let page = directory.join("report.html").display().to_string();
    let written = report.write(directory, old);
    written.map_err(|source| CliError::File { path: page.clone(), source })?;
    output::say(&format!("report {page}"))
}

/// The books of one budget, in nano-dollars.
fn books(row: &LedgerRow) -> String {
    format!(
        "ledger of {}: limit {}, settled {}, charged for crashes {}, on its way {}, granted and open {}, overrun {}, {}",
        row.budget,
        row.limit.0,
        row.receipts.0,
        row.crash.0,
        row.settling.0,
        row.outstanding.0,
        row.overrun.0,
        if row.balanced { "balanced" } else { "NOT balanced" }
    )
}

/// Processes that ran or waited to, over the last minute, as Linux counts them.
fn load() -> String {
    let text = files::read(Path::new("/proc/loadavg")).unwrap_or_default();
    text.split_whitespace().next().unwrap_or("unknown").to_owned()
}
