//! What central's leader concludes from reports: which regions are down, where calls should go, and where replicas
//! should run (PLC-2, PLC-3, PLC-5, PLC-6).
//!
//! A [`Monitor`] turns reports into [`Conditions`]; a [`Planner`] turns those into a [`Plan`]. The plan is what goes into
//! the log: followers never solve. [`Forecast`] and [`placement`] work on hours rather than seconds. The words *site*,
//! *pool*, *class* and *work* are those of [`wire::regions`]. Nothing here does I/O, reads a clock or draws a number.

mod conditions;
mod flow;
mod forecast;
mod headroom;
mod monitor;
mod orders;
pub mod placement;
mod planner;
mod transport;
mod weights;

pub use conditions::{Conditions, Demand, Pool, RoundTrips, Supply};
pub use flow::least_mean_rtt;
pub use forecast::Forecast;
pub use headroom::Headroom;
pub use monitor::{Layout, Monitor, Offer};
pub use orders::{Orders, TooLong};
pub use planner::{Event, Plan, Planner, Round};

#[cfg(test)]
mod tests;
