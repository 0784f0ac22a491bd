//! Tells the other edges of this region at once where this one sends prompts and calls, so that they schedule as one.
//!
//! The datagrams are not retransmitted. A conversation's next turn repeats its prefixes, and the periodic load report
//! repeats the calls in flight. Response times are samples, so some may be lost.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Role;
use wire::prompt::PrefixNote;
use wire::regions::{LoadDatagram, LoadSignal};

use super::LocalEdge;

/// The pause after an update, for each edge that got it. It limits an edge to 200 updates a second.
const PAUSE_PER_SIBLING: Duration = Duration::from_millis(5);
/// The room for signals and notes in the smallest packet that QUIC allows.
const DATAGRAM_BYTES: usize = 1_050;
/// Upper bound of the size of [`LoadSignal::InFlight`].
const SIGNAL_BYTES: usize = 20;

/// Sends changes as they happen, until it is cancelled. `sequence` is that of the latest load report.
pub(super) async fn send_changes(edge: &LocalEdge, sequence: u64) {
    loop {
        edge.egress.prefixes().changed().await;
        let update = edge.egress.prefixes().take_changes(edge.host.now());
        let nodes = edge.snapshots.nodes();
        let mut datagrams = pack(&in_flight_signals(update.in_flight), update.notes, sequence);
        let timings: Vec<_> = update.timings.into_iter().map(LoadSignal::Timing).collect();
        datagrams.extend(pack(&timings, Vec::new(), sequence));
        let siblings = nodes.iter().filter(|node| node.role == Role::Edge && node.region == edge.region);
        let mut pause = Duration::ZERO;
        for link in siblings.filter_map(|node| edge.mesh.live(&node.name)) {
            for datagram in &datagrams {
                link.send_datagram(datagram);
            }
            pause += PAUSE_PER_SIBLING;
        }
        edge.host.sleep(pause).await;
    }
}

/// The signals for calls and prefill backlogs by replica.
pub(super) fn in_flight_signals(in_flight: BTreeMap<u64, (u32, Duration)>) -> Vec<LoadSignal> {
    let signals = in_flight.into_iter().map(|(replica, (calls, prefill))| LoadSignal::InFlight {
        replica,
        calls,
        prefill_us: u32::try_from(prefill.as_micros()).unwrap_or(u32::MAX),
    });
    signals.collect()
}

/// Divides signals and notes among datagrams that each fit one packet.
pub(super) fn pack(signals: &[LoadSignal], notes: Vec<PrefixNote>, sequence: u64) -> Vec<LoadDatagram> {
    let datagram = |signals: &[LoadSignal], notes: Vec<PrefixNote>| LoadDatagram {
        sequence,
        receives_nothing: false,
        signals: signals.to_vec(),
        prefixes: notes,
    };
    let bytes = |datagram: &LoadDatagram| {
        datagram.signals.len() * SIGNAL_BYTES
            + datagram.prefixes.iter().map(PrefixNote::max_bytes).sum::<usize>()
    };
    let mut all: Vec<_> =
        signals.chunks(LoadDatagram::MAX_SIGNALS).map(|part| datagram(part, Vec::new())).collect();
    for note in notes {
        match all.last_mut() {
            Some(last) if bytes(last) + note.max_bytes() <= DATAGRAM_BYTES => last.prefixes.push(note),
            Some(_) | None => all.push(datagram(&[], vec![note])),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use wire::prompt::PromptChain;

    use super::*;

    #[test]
    fn every_change_is_sent_in_a_datagram_that_fits_one_packet() {
        let signals = in_flight_signals((0..43).map(|key| (!key, (u32::MAX, Duration::MAX))).collect());
        let note = |keys| PrefixNote { target: u32::MAX, keys: vec![u64::MAX; keys] };
        let notes: Vec<_> = (1..=PromptChain::MAX_PREFIXES + 2).rev().map(note).collect();
        let all = pack(&signals, notes.clone(), u64::MAX);
        assert!(all.iter().all(|one| wire::codec::encode_at(one, 3).unwrap().len() <= 1_100));
        assert!(all.iter().flat_map(|one| &one.signals).eq(&signals));
        assert!(all.iter().flat_map(|one| &one.prefixes).eq(&notes));
    }
}
