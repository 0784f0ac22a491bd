//! Loads the public data sets: round-trip times between cloud regions, request traces and demand rates.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;

use crate::system::{self, PlanetError};

/// The regions that every planet has.
const FIRST: [&str; 6] =
    ["us-east-1", "us-west-2", "eu-central-1", "ap-southeast-1", "ap-northeast-1", "sa-east-1"];

/// Of the largest planet.
pub(crate) const MOST_REGIONS: u8 = 60;

const LOCAL_RTT: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(crate) struct DataSets {
    /// By region, in degrees east.
    pub(crate) longitudes: Vec<f64>,
    pub(crate) rtts: Vec<Vec<Duration>>,
    pub(crate) conversation: Vec<TraceEntry>,
    pub(crate) code: Vec<TraceEntry>,
    pub(crate) sessions: Vec<TraceEntry>,
    /// Calls a second of one large model: client, hour, rate.
    pub(crate) clients: Vec<(usize, usize, f64)>,
    /// Calls a second by kind of model: second, rate.
    pub(crate) rates: BTreeMap<String, Vec<(u32, f64)>>,
}

/// One call of a trace, in Mooncake's format.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct TraceEntry {
    /// In milliseconds.
    pub(crate) timestamp: u32,
    pub(crate) input_length: u32,
    pub(crate) output_length: u32,
    /// One for each block of the input; equal ones stand for equal prefixes.
    pub(crate) hash_ids: Vec<u32>,
}

impl DataSets {
    pub(crate) fn load(folder: &Path) -> Result<Self, PlanetError> {
        let (longitudes, rtts) = regions(&folder.join("cloud-rtt-skyplane-2022"))?;
        let clients =
            csv(&folder.join("servegen-demand/client_hourly_rate.csv"), |[kind, client, hour, rate]| {
                Some((kind == "language-m-large").then_some((
                    client.parse().ok()?,
                    hour.parse().ok()?,
                    number(rate)?,
                )))
            })?;
        let mut rates = BTreeMap::<_, Vec<_>>::new();
        csv(&folder.join("servegen-demand/rate_10min.csv"), |[kind, second, rate]| {
            rates.entry(kind.to_owned()).or_default().push((second.parse().ok()?, number(rate)?));
            Some(())
        })?;
        Ok(Self {
            longitudes,
            rtts,
            conversation: csv(&folder.join("azure-llm-2023/conv.csv"), azure)?,
            code: csv(&folder.join("azure-llm-2023/code.csv"), azure)?,
            sessions: lines(&folder.join("mooncake-fast25/conversation_trace.jsonl"), 0, |line| {
                serde_json::from_str(line).ok()
            })?,
            clients: clients.into_iter().flatten().collect(),
            rates,
        })
    }
}

/// The first six regions, then always the one farthest from those before.
fn regions(folder: &Path) -> Result<(Vec<f64>, Vec<Vec<Duration>>), PlanetError> {
    let mut places =
        csv(&folder.join("region_coords.csv"), |[name, _, east]| Some((name.to_owned(), number(east)?)))?;
    let mut pairs = BTreeMap::<String, BTreeMap<String, Duration>>::new();
    csv(&folder.join("rtt.csv"), |[from, from_tier, to, to_tier, _, mean]| {
        if [from_tier, to_tier] == ["PREMIUM"; 2] {
            let rtt = Duration::try_from_secs_f64(number(mean)? / 1e3).ok()?;
            pairs.entry(from.to_owned()).or_default().insert(to.to_owned(), rtt);
        }
        Some(())
    })?;
    let measured = |from: &str, to: &str| pairs.get(from)?.get(to).copied();
    let rtt = |from: &str, to: &str| {
        if from == to { Some(LOCAL_RTT) } else { measured(from, to).or_else(|| measured(to, from)) }
    };
    let mut chosen: Vec<(String, f64)> = Vec::new();
    for index in 0..usize::from(MOST_REGIONS) {
        let next = match FIRST.get(index) {
            Some(first) => places.iter().position(|(name, _)| name.strip_prefix("aws:") == Some(first)),
            None => (0..places.len())
                .max_by_key(|at| chosen.iter().map(|(name, _)| rtt(name, &places[*at].0)).min()),
        };
        chosen.push(places.remove(next.ok_or(PlanetError::Lacks("regions"))?));
    }
    let rtts: Option<_> =
        chosen.iter().map(|(from, _)| chosen.iter().map(|(to, _)| rtt(from, to)).collect()).collect();
    Ok((chosen.iter().map(|(_, east)| *east).collect(), rtts.ok_or(PlanetError::Lacks("round trips"))?))
}

fn azure([time, input, output]: [&str; 3]) -> Option<TraceEntry> {
    let seconds =
        time.split_once(' ')?.1.split(':').try_fold(0.0, |sum, part| Some(sum * 60.0 + number(part)?))?;
    let input_length = input.parse().ok()?;
    let output_length = output.parse().ok()?;
    Some(TraceEntry { timestamp: (seconds * 1e3) as u32, input_length, output_length, hash_ids: Vec::new() })
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.abs() < 1e9)
}

/// The first `N` fields of each line but the head.
fn csv<const N: usize, T>(
    path: &Path,
    mut read: impl FnMut([&str; N]) -> Option<T>,
) -> Result<Vec<T>, PlanetError> {
    lines(path, 1, |line| read(*line.split(',').collect::<Vec<_>>().first_chunk()?))
}

/// At least one.
fn lines<T>(
    path: &Path,
    skip: usize,
    mut read: impl FnMut(&str) -> Option<T>,
) -> Result<Vec<T>, PlanetError> {
    let text = system::read(path)?;
    let malformed = |index: usize| PlanetError::Malformed(path.into(), index + 1);
    text.lines().nth(skip).ok_or_else(|| malformed(skip))?;
    text.lines()
        .enumerate()
        .skip(skip)
        .map(|(index, line)| read(line).ok_or_else(|| malformed(index)))
        .collect()
}
