//! An hour of points at 10 s, a day of points at 1 min, and the marks between them. All of it is in memory.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use base::{Epoch, Name, RegionName, WallMs};
use central_api as api;
use central_api::{LiveMarkKind, LiveRegionState};
use central_core::EpochRecord;

use super::snapshot::{MeshSnapshot, is_lost};
use super::traffic::{Rates, TrafficSums};
use super::{LiveFilter, models, rounded, topology};

const POINTS_PER_MINUTE: usize = 6;
/// Maximum number of flows, and of cut links, in a point.
const MAX_FLOWS: usize = 128;
const MAX_MARKS: usize = 2_000;
/// Maximum length of an epoch's note in its mark, in characters.
const MAX_NOTE_CHARS: usize = 200;

/// The period that a series covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesRange {
    Hour,
    Day,
}

impl SeriesRange {
    pub(super) const fn step(self) -> Duration {
        match self {
            Self::Hour => Duration::from_secs(10),
            Self::Day => Duration::from_secs(60),
        }
    }

    /// The number of points.
    const fn capacity(self) -> u32 {
        match self {
            Self::Hour => 360,
            Self::Day => 1_440,
        }
    }
}

/// A point of the hour, with the totals from which the day's percentiles are computed.
#[derive(Debug)]
pub(super) struct Sample {
    point: api::LivePoint,
    totals: Option<Rates>,
}

/// The points and marks, oldest first.
#[derive(Debug, Default)]
pub(super) struct History {
    hour: VecDeque<api::LivePoint>,
    day: VecDeque<api::LivePoint>,
    /// The samples since the day's last point.
    minute: Vec<Sample>,
    marks: VecDeque<api::LiveMark>,
    marked_epoch: Option<Epoch>,
    lost: BTreeSet<RegionName>,
    leader: Option<Name>,
}

/// The mesh during the last ten seconds.
pub(super) fn sample(mesh: &MeshSnapshot) -> Sample {
    let all = LiveFilter::default();
    let sums = TrafficSums::of(mesh, &all, SeriesRange::Hour.step());
    let regions = mesh.region_names().into_iter().map(|name| api::LiveRegionPoint {
        name: name.clone(),
        state: mesh.state(name),
        rate: sums.received.get(name).map(|(rates, _age_ms)| rounded(rates.requests)),
        load: models::region_load(mesh, &all, name),
    });
    let cut = topology::links(mesh).into_iter().filter(|link| link.cut);
    let totals = sums.age_ms.map(|_known| sums.total.clone());
    let point = api::LivePoint {
        at: mesh.at,
        totals: totals.as_ref().map(|totals| totals.row(0)),
        regions: regions.collect(),
        flows: sums.flows().into_iter().take(MAX_FLOWS).collect(),
        cut_links: cut.take(MAX_FLOWS).map(|link| vec![link.from, link.to]).collect(),
        leader: mesh.leader().map(|leader| leader.node.name.clone()),
    };
    Sample { point, totals }
}

impl History {
    pub(super) fn add(&mut self, sample: Sample) {
        push_bounded(&mut self.hour, sample.point.clone(), SeriesRange::Hour.capacity() as usize);
        // A pause of the node ends the minute early.
        let step = SeriesRange::Day.step();
        if self.minute.first().is_some_and(|first| sample.point.at.since(first.point.at) > step) {
            self.end_minute();
        }
        self.minute.push(sample);
        if self.minute.len() == POINTS_PER_MINUTE {
            self.end_minute();
        }
    }

    fn end_minute(&mut self) {
        let samples = std::mem::take(&mut self.minute);
        let Some(last) = samples.last() else { return };
        let totals: Vec<_> = samples.iter().filter_map(|sample| sample.totals.as_ref()).collect();
        let regions = last.point.regions.iter().map(|region| {
            let points = samples.iter().flat_map(|sample| &sample.point.regions);
            let rates: Vec<_> =
                points.filter(|one| one.name == region.name).filter_map(|one| one.rate).collect();
            let rate = (!rates.is_empty()).then(|| rounded(rates.iter().sum::<f64>() / rates.len() as f64));
            api::LiveRegionPoint { rate, ..region.clone() }
        });
        let point = api::LivePoint {
            at: last.point.at,
            totals: Rates::mean(&totals).map(|mean| mean.row(0)),
            regions: regions.collect(),
            flows: Vec::new(),
            cut_links: Vec::new(),
            leader: last.point.leader.clone(),
        };
        push_bounded(&mut self.day, point, SeriesRange::Day.capacity() as usize);
    }

    /// Marks the epochs that have no mark yet. `records` are oldest first.
    pub(super) fn mark_epochs<'a>(&mut self, records: impl Iterator<Item = &'a EpochRecord>) {
        for EpochRecord { epoch, at, by, note, .. } in records.filter(|record| !record.is_merged()) {
            if self.marked_epoch < Some(*epoch) {
                self.marked_epoch = Some(*epoch);
                let note: String = note.chars().take(MAX_NOTE_CHARS).collect();
                let message =
                    format!("Epoch {epoch} by {by}{}{note}", if note.is_empty() { "" } else { ": " });
                self.mark(*at, LiveMarkKind::Epoch, epoch.to_string(), message);
            }
        }
    }

    /// Marks regions that were lost or came back, and a new leader.
    pub(super) fn mark_changes(&mut self, mesh: &MeshSnapshot) {
        let regions = mesh.region_names();
        self.lost.retain(|region| regions.contains(region));
        for region in regions {
            let (kind, change) = match mesh.state(region) {
                LiveRegionState::Unknown | LiveRegionState::NoEdges => continue,
                state if is_lost(state) == self.lost.contains(region) => continue,
                state if is_lost(state) => (LiveMarkKind::RegionDown, "went down"),
                _serving => (LiveMarkKind::RegionUp, "is back"),
            };
            if !self.lost.remove(region) {
                self.lost.insert(region.clone());
            }
            self.mark(mesh.at, kind, region.to_string(), format!("Region {region} {change}"));
        }
        if let Some(name) = mesh.leader().map(|leader| &leader.node.name)
            && self.leader.replace(name.clone()).is_some_and(|before| before != *name)
        {
            self.mark(mesh.at, LiveMarkKind::Leader, name.to_string(), format!("{name} became the leader"));
        }
    }

    fn mark(&mut self, at: WallMs, kind: LiveMarkKind, subject: String, message: String) {
        push_bounded(&mut self.marks, api::LiveMark { at, kind, subject, message }, MAX_MARKS);
    }

    /// The points and marks of `range` after `since`.
    pub(super) fn read(
        &self,
        range: SeriesRange,
        since: WallMs,
        now: WallMs,
    ) -> (Vec<api::LivePoint>, Vec<api::LiveMark>) {
        let is_wanted = |at: WallMs| at > since && now.since(at) <= range.step() * range.capacity();
        let points = match range {
            SeriesRange::Hour => &self.hour,
            SeriesRange::Day => &self.day,
        };
        let mut marks: Vec<_> = self.marks.iter().filter(|mark| is_wanted(mark.at)).cloned().collect();
        marks.sort_by_key(|mark| mark.at);
        (points.iter().filter(|point| is_wanted(point.at)).cloned().collect(), marks)
    }
}

fn push_bounded<T>(items: &mut VecDeque<T>, item: T, capacity: usize) {
    if items.len() == capacity {
        items.pop_front();
    }
    items.push_back(item);
}
