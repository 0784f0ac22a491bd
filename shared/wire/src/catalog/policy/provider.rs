//! The routing settings of a provider.

use serde::{Deserialize, Serialize};

/// The routing settings of a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderPolicy {
    /// The status feed that central polls.
    pub status_feed: Option<StatusFeed>,
    /// The service of the model catalogue that has its models.
    #[serde(default, with = "base::Since::<3>")]
    pub catalogue: Option<String>,
    /// Whether the lines of batches use its `flex` tier, unless their batch chooses a tier.
    #[serde(default, with = "base::Since::<4>")]
    pub flex_batches: bool,
}

impl ProviderPolicy {
    /// The outage that the provider's status feed reports now.
    pub fn outage(&self) -> Option<&str> {
        self.status_feed.as_ref()?.outage.as_deref()
    }
}

/// A URL at which a provider publishes its status as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusFeed {
    /// An `http` or `https` URL without credentials.
    pub url: String,
    /// Names or ids of the components to watch; if empty, the overall status counts.
    pub components: Vec<String>,
    /// The mildest status that counts as an outage.
    pub demote_at: ServiceStatus,
    /// Seconds between polls.
    pub every_s: u32,
    /// A description of the current outage. Central maintains this; files cannot set it.
    pub outage: Option<String>,
}

/// The status of a service, from best to worst.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ServiceStatus {
    /// No incident.
    Operational,
    /// Slower than usual, or under maintenance.
    Degraded,
    /// Down for some callers.
    PartialOutage,
    /// Down.
    MajorOutage,
}

impl ServiceStatus {
    /// All statuses.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in configuration files and feeds.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}
