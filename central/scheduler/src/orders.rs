//! Operators' orders to keep calls from a site, as replicated state. Each expires: a forgotten one would cost a region.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;
use serde::{Deserialize, Serialize};
use wire::regions::{OrderKind, Site, TrafficOrder};

/// How long an order holds that names no time.
const DEFAULT_DURATION: Duration = Duration::from_secs(3_600);

/// An order would hold for longer than [`TrafficOrder::MAX_DURATION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an order holds for at most 72 hours")]
pub struct OrderTooLongError;

/// The last order for each site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteOrders(BTreeMap<Site, TrafficOrder>);

impl SiteOrders {
    /// Keeps calls from a site for `span`, or for an hour. A site that an earlier order still spares is left at once,
    /// so that renewing a drain sends no calls back.
    ///
    /// # Errors
    /// [`OrderTooLongError`].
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

    /// Ends a site's order; its calls return within a minute.
    pub fn lift(&mut self, site: Site, at: WallMs) {
        if let Some(order) = self.0.get_mut(&site) {
            order.until = order.until.min(at);
        }
    }

    /// Forgets those of sites that are no more.
    pub fn retain(&mut self, exists: impl Fn(Site) -> bool) {
        self.0.retain(|site, _| exists(*site));
    }

    /// Those that still have an effect.
    #[must_use]
    pub fn in_force(&self, at: WallMs) -> BTreeMap<Site, TrafficOrder> {
        self.0.iter().filter(|(_, order)| !order.is_over(at)).map(|(site, order)| (*site, *order)).collect()
    }

    pub(crate) fn share(&self, site: Site, at: WallMs) -> f64 {
        self.0.get(&site).map_or(1.0, |order| order.share(at))
    }
}
