//! Makes receipts for `tests/bench/receipts.py`: as a synthetic edge, or straight into a usage store.

mod edge;
mod workload;

use std::path::PathBuf;
use std::sync::Arc;

use base::{Name, Revision};
use clap::Parser;
use runtime::Host;
use usage_store::{EntryReceipts, RevisionRange, StoreLocation, UsageStore};

use workload::Workload;

/// Receipts per entry of a filled store.
const ENTRY_RECEIPTS: u64 = 20_000;

type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// Makes receipts for a benchmark
#[derive(Debug, Parser)]
enum Command {
    /// Deliver receipts to a central node, and print the progress every second
    Edge(edge::EdgeOptions),
    /// Write a usage store whose receipts are spread over the last 30 days
    Fill { file: PathBuf, count: u64 },
}

fn main() -> Fallible<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let host = Host::real();
        match Command::parse() {
            Command::Edge(options) => host.scope(Box::pin(edge::run(&host, &options))).await,
            Command::Fill { file, count } => fill(&host, file, count),
        }
    })
}

fn fill(host: &Host, file: PathBuf, count: u64) -> Fallible<()> {
    let mut store = UsageStore::open(&StoreLocation::File(file))?;
    let edge = "edge".parse::<Name>()?;
    let workload = Workload::new(host.random_u64(), workload::month_before(host.wall()), count)?;
    for entry in 0..count.div_ceil(ENTRY_RECEIPTS) {
        let revision = Revision(entry + 1);
        let end = count.min((entry + 1) * ENTRY_RECEIPTS);
        let receipts =
            workload.receipts(entry * ENTRY_RECEIPTS..end).into_iter().map(|receipt| (edge.clone(), receipt));
        let batch =
            EntryReceipts { revision, taken: workload.time(end), receipts: Arc::new(receipts.collect()) };
        store.append(RevisionRange::new(Revision(entry), revision), &[batch])?;
    }
    Ok(())
}
