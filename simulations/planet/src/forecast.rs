//! Compares the one-hour forecast with two naive forecasts, on the second week of Alibaba's demand trace.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;
use scheduler::DemandForecast;

use crate::inputs::DataSets;
use crate::table::{Estimate, Table};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

pub(crate) fn study(inputs: &DataSets) -> Table {
    let columns =
        ["error, %", "of \"as now\"", "of \"as yesterday\"", "% of steps covered", "provided, % of demand"];
    let mut table = Table::new("an hour ahead", columns);
    for (kind, series) in &inputs.rates {
        let rates: BTreeMap<u64, f64> =
            series.iter().map(|(second, rate)| ((*second).into(), rate * 1e3)).collect();
        let mut forecast = DemandForecast::default();
        let mut steps = Vec::new();
        for (second, rate) in &rates {
            let at = WallMs::from_millis(second * 1_000);
            let hour = Duration::from_secs(HOUR);
            forecast.observe(*rate as u32, at);
            if *second >= 7 * DAY
                && let (Some(came), Some(yesterday)) =
                    (rates.get(&(second + HOUR)), rates.get(&(second + HOUR - DAY)))
            {
                steps.push((
                    *came,
                    [forecast.expected(at.plus(hour)).into(), *rate, *yesterday],
                    f64::from(forecast.peak(at, hour)),
                ));
            }
        }
        let demand: f64 = steps.iter().map(|(came, ..)| came).sum();
        let error = |which: usize| {
            steps.iter().map(|(came, said, _)| (said[which] - came).abs()).sum::<f64>() / demand
        };
        let covered = steps.iter().filter(|(came, _, peak)| came <= peak).count() as f64 / steps.len() as f64;
        let provided = steps.iter().map(|(.., peak)| peak).sum::<f64>() / demand;
        if !steps.is_empty() {
            table.push(
                kind,
                [error(0), error(1), error(2), covered, provided]
                    .map(|share| Estimate::from_iter([100.0 * share])),
            );
        }
    }
    table
}
