//! The `sweep` command and its worker threads.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use clap::Args;
use runtime::{Host, Lock};

use super::output::ResultPrinter;
use super::{CliError, ReportArgs};
use crate::files;
use crate::play::{PlayOptions, play};
use crate::scenario::Scenario;
use crate::schedule::Schedule;
use crate::threads::at_once;

/// Runs of each scenario after which all that must happen sometimes must have happened.
const ENOUGH: u64 = 10;

/// Run all scenarios with new seeds for a given time.
#[derive(Debug, Args)]
pub(super) struct SweepArgs {
    /// Duration of the sweep, in minutes.
    #[arg(long, default_value_t = 5)]
    minutes: u64,
    /// Stop early after this many runs.
    #[arg(long)]
    runs: Option<usize>,
    /// Run only scenarios whose names start with this prefix. Unreached coverage marks do not fail the sweep.
    #[arg(long, value_name = "PREFIX")]
    only: Option<String>,
    /// Skip scenarios marked `heavy`, which are slow in an unoptimised build. Unreached coverage marks do not fail the
    /// sweep.
    #[arg(long)]
    light: bool,
    /// Directory of scenario files.
    #[arg(long, default_value = "simulations/scenarios")]
    scenarios: PathBuf,
    /// CSV file of measured round-trip times between cloud regions, for scenarios that name cloud regions.
    #[arg(long)]
    rtt: Option<PathBuf>,
    /// First seed. Default: a random seed, which is printed.
    #[arg(long)]
    from: Option<u64>,
    /// Number of fixed seeds (0, 1, …) that every scenario runs before the new ones, however long they take.
    #[arg(long, default_value_t = 0)]
    fixed: u64,
    /// Continue after the last seed of the report in `--out` and add to that report. It must be from the same commit.
    #[arg(long, conflicts_with = "from")]
    resume: bool,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    out: ReportArgs,
}

/// A scenario and seed to run.
#[derive(Debug)]
pub(super) struct SweepJob {
    pub(super) file: PathBuf,
    pub(super) scenario: Arc<Scenario>,
    pub(super) seed: u64,
}

/// Options of the worker threads.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct WorkerArgs {
    /// Number of parallel runs.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Run each seed divisible by N twice and require identical runs. 0 disables the check.
    #[arg(long, value_name = "N", default_value_t = 100)]
    again_every: u64,
}

impl SweepArgs {
    pub(super) fn run(self) -> Result<bool, CliError> {
        let mut scenarios = Vec::new();
        let prefix = self.only.as_deref().unwrap_or_default();
        for file in scenario_files(&self.scenarios)? {
            let found = Scenario::load(&file)?;
            if !found.name.starts_with(prefix) || (self.light && found.heavy) {
                continue;
            }
            let scenario = Arc::new(super::scenario(&file, self.rtt.as_deref())?);
            scenarios.push((file, scenario));
        }
        if scenarios.is_empty() {
            return Err(CliError::Asked(format!("no scenario that this build plays begins with {prefix:?}")));
        }
        let host = Host::real();
        let began: Mono = host.now();
        let most = Duration::from_secs(self.minutes.saturating_mul(60));
        let words =
            if self.resume { ResultPrinter::resumed(&self.out)? } else { ResultPrinter::new(&self.out)? };
        let resumed = words.next_seed();
        let fixed = if resumed.is_some() { 0 } else { self.fixed };
        let from = resumed.or(self.from).unwrap_or_else(|| host.random_u64() >> 24);
        words.say(&format!("{} scenarios, seeds {}from {from}", scenarios.len(), fixed_words(fixed)))?;
        let mut next = 0usize;
        self.workers.work(&words, move || {
            let round = (next / scenarios.len().max(1)) as u64;
            if (round >= fixed && host.now().since(began) >= most) || self.runs == Some(next) {
                return None;
            }
            let (file, scenario) = scenarios.get(next % scenarios.len().max(1))?;
            let seed = round.checked_sub(fixed).map_or(round, |fresh| from.wrapping_add(fresh));
            next += 1;
            Some(SweepJob { file: file.clone(), scenario: Arc::clone(scenario), seed })
        })?;
        words.sum((prefix.is_empty() && !self.light).then_some(ENOUGH))
    }
}

fn fixed_words(fixed: u64) -> String {
    fixed.checked_sub(1).map_or_else(String::new, |last| format!("0 to {last}, then "))
}

impl WorkerArgs {
    /// Plays what `next` gives until it gives nothing.
    pub(super) fn work(
        self,
        words: &ResultPrinter,
        next: impl FnMut() -> Option<SweepJob> + Send,
    ) -> Result<(), CliError> {
        warm_up();
        let next = Lock::new(next);
        let failed = Lock::new(None);
        at_once(self.threads.max(1), || {
            loop {
                let job = (next.lock())();
                let Some(job) = job else { break };
                let schedule = Arc::new(Schedule::draw(&job.scenario, job.seed));
                let how = PlayOptions { twice: self.is_twice(job.seed), ..PlayOptions::default() };
                let outcome = play(&job.scenario, &schedule, &how);
                if let Err(error) = words.told(&job, &outcome) {
                    *failed.lock() = Some(error);
                    break;
                }
            }
        });
        let failed = failed.lock().take();
        failed.map_or(Ok(()), Err)
    }

    const fn is_twice(&self, seed: u64) -> bool {
        // No seed but 0 is a multiple of 0.
        self.again_every > 0 && seed.is_multiple_of(self.again_every)
    }
}

/// Whatever a process makes once draws entropy from the run that needs it first: one run is thrown away.
pub(super) fn warm_up() {
    const TINY: &str = "name = \"warm-up\"\nabout = \"x\"\n[topology]\ncentral = [\"eu\"]\nedges = {eu = 1}\n\
        [[topology.server]]\nname = \"model-eu\"\nregion = \"eu\"\nserves = [\"m\"]\n\
        [phases]\nsettle = \"1s\"\nchaos = \"1s\"\nserve = \"1s\"\n";
    if let Ok(scenario) = Scenario::parse("warm-up", TINY) {
        let schedule = Arc::new(Schedule::draw(&scenario, 0));
        drop(play(&Arc::new(scenario), &schedule, &PlayOptions::default()));
    }
}

pub(super) fn scenario_files(directory: &Path) -> Result<Vec<PathBuf>, CliError> {
    let broken = |source| CliError::File { path: directory.display().to_string(), source };
    let files = files::list(directory, "toml").map_err(broken)?;
    if files.is_empty() {
        return Err(CliError::Asked(format!("{} holds no scenario", directory.display())));
    }
    Ok(files)
}
