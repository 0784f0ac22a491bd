//! Operators' drain and shift orders, as replicated state. Every order expires, because a forgotten one would idle a
//! region.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;
use serde::{Deserialize, Serialize};
use wire::regions::{OrderKind, Site, TrafficOrder};

/// Duration of an order that specifies none.
const DEFAULT_DURATION: Duration = Duration::from_secs(3_600);

/// An order's duration exceeds the maximum of 72 hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an order may last at most 72 hours")]
pub struct OrderTooLongError;

/// The latest order for each site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteOrders(BTreeMap<Site, TrafficOrder>);

impl SiteOrders {
    /// Moves traffic off a site for `span` (default: one hour). If an earlier order still reduces the site's traffic,
    /// the new one takes full effect at once, so that renewing a drain sends no calls back.
    ///
    /// # Errors
    /// [`OrderTooLongError`] if `span` exceeds the maximum.
    pub fn issue(
        &mut self,
        site: Site,
        kind: OrderKind,
        span: Option<Duration>,
        at: WallMs,
    ) -> Result<(), OrderTooLongError> {
        let span = Some(span.unwrap_or(DEFAULT_DURATION))
            .filter(|span| *span <= TrafficOrder::MAX_DURATION)
            .ok_or(OrderTooLongError)?;
        let kind = if self.share(site, at) < 1.0 { OrderKind::Shift } else { kind };
        self.0.insert(site, TrafficOrder { kind, from: at, until: at.plus(span) });
        Ok(())
    }

    /// Ends a site's order. Its traffic returns within a minute.
    pub fn lift(&mut self, site: Site, at: WallMs) {
        if let Some(order) = self.0.get_mut(&site) {
            order.until = order.until.min(at);
        }
    }

    /// Removes the orders of sites that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(Site) -> bool) {
        self.0.retain(|site, _| exists(*site));
    }

    /// The orders that still have an effect.
    pub fn in_force(&self, at: WallMs) -> BTreeMap<Site, TrafficOrder> {
        self.0.iter().filter(|(_, order)| !order.is_over(at)).map(|(site, order)| (*site, *order)).collect()
    }

    pub(crate) fn share(&self, site: Site, at: WallMs) -> f64 {
        self.0.get(&site).map_or(1.0, |order| order.share(at))
    }
}
