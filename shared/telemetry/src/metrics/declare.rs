//! The macro that declares a group of metrics, and the types behind it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use base::SharedMap;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};
use runtime::Lock;

/// Declares a struct of metric handles, with its `Default` and its registration. The order of the fields is that of the
/// exposition. A field has one of these forms:
///
/// ```text
/// bytes: Gauge = "portolan_bytes", "Description";
/// calls: Counter[model, outcome] = "portolan_calls", "A family with two labels";
/// time: Histogram(SECONDS)[model] = "portolan_seconds", "A metric with a constructor";
/// cache: CacheMetrics;
/// ```
///
/// The last form includes another group. A `state` block adds fields that are not exported.
macro_rules! metrics {
    (
        $(#[$doc:meta])*
        pub struct $group:ident {
            $($vis:vis $field:ident: $kind:ident $(($new:expr))? $([$($label:ident),+])? $(= $name:expr, $help:expr)?;)*
        }
        $(state { $($state:ident: $state_type:ty;)* })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $group {
            $($vis $field: metrics!(@type $kind $($($label)+)?),)*
            $($($state: $state_type,)*)?
        }

        impl Default for $group {
            fn default() -> Self {
                Self {
                    $($field: metrics!(@new metrics!(@constructor $kind $($new)?), $($($label)+)?),)*
                    $($($state: Default::default(),)*)?
                }
            }
        }

        impl $group {
            pub(in crate::metrics) fn register(&self, registry: &mut $crate::metrics::declare::MetricRegistry) {
                $(metrics!(@register registry, self.$field, [$($($label)+)?] $($name, $help)?);)*
            }
        }
    };
    (@type $kind:ident) => { $kind };
    (@type $kind:ident $($label:ident)+) => {
        $crate::metrics::declare::Family<$kind, { [$(stringify!($label)),+].len() }>
    };
    (@constructor $kind:ident) => { $kind::default };
    (@constructor $kind:ident $new:expr) => { $new };
    (@new $new:expr,) => { $new() };
    (@new $new:expr, $($label:ident)+) => {
        $crate::metrics::declare::Family::new(&[$(stringify!($label)),+], $new)
    };
    (@register $registry:ident, $group:expr, []) => { $group.register($registry) };
    (@register $registry:ident, $metric:expr, [] $name:expr, $help:expr) => {
        $registry.add($name, $help, &[], &$metric)
    };
    (@register $registry:ident, $family:expr, [$($label:ident)+] $name:expr, $help:expr) => {
        $registry.add_family($name, $help, &$family)
    };
}
pub(super) use metrics;

/// What the declaration of a metric says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricDescriptor {
    /// The registered name, without a counter's `_total` suffix.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: String,
    /// The names of the labels.
    pub labels: &'static [&'static str],
    /// The description, including the unit.
    pub help: &'static str,
}

/// A node's registered metrics, and their descriptors.
#[derive(Debug, Default)]
pub(super) struct MetricRegistry {
    pub(super) metrics: Registry,
    pub(super) descriptors: Vec<MetricDescriptor>,
    pub(super) families: Vec<Box<dyn AnyFamily>>,
}

/// A [`Family`] of any metric type and number of labels.
pub(super) trait AnyFamily: fmt::Debug + Send + Sync {
    /// Removes the series that have a label whose name and value match.
    fn remove_matching(&self, matches: &dyn Fn(&str, &str) -> bool);
}

impl MetricRegistry {
    pub(super) fn add_family<M: Metric + TypedMetric + Clone, const N: usize>(
        &mut self,
        name: &'static str,
        help: &'static str,
        family: &Family<M, N>,
    ) {
        self.add(name, help, family.labels, family);
        self.families.push(Box::new(family.clone()));
    }

    pub(super) fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &'static [&'static str],
        metric: &(impl Metric + Clone),
    ) {
        let kind = metric.metric_type().as_str().to_owned();
        self.descriptors.push(MetricDescriptor { name, kind, labels, help });
        self.metrics.register(name, help, metric.clone());
    }
}

type LabelSet<const N: usize> = [(&'static str, Cow<'static, str>); N];

/// The series of a metric with `N` labels. Methods take the labels' values in the declared order. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Family<M, const N: usize> {
    labels: &'static [&'static str; N],
    constructor: fn() -> M,
    /// The library's family cannot list its series. Scans read a clone, so they delay no call.
    series: Arc<Lock<SharedMap<LabelSet<N>, M>>>,
}

impl<M: Clone, const N: usize> Family<M, N> {
    pub(super) fn new(labels: &'static [&'static str; N], constructor: fn() -> M) -> Self {
        Self { labels, constructor, series: Arc::default() }
    }

    /// The handle of a series, which is created at its first use.
    pub(super) fn with(&self, values: [&str; N]) -> M {
        self.with_static(values.map(str::to_owned))
    }

    /// As [`Self::with`], without copying the values.
    pub(super) fn with_static(&self, values: [impl Into<Cow<'static, str>>; N]) -> M {
        let labels = self.label_set(values);
        let mut series = self.series.lock();
        if let Some(metric) = series.get(&labels) {
            return metric.clone();
        }
        let metric = (self.constructor)();
        series.insert(labels, metric.clone());
        metric
    }

    /// The handle of a series, if it exists.
    pub(super) fn get(&self, values: [&str; N]) -> Option<M> {
        self.series.lock().get(&self.label_set(values.map(str::to_owned))).cloned()
    }

    pub(super) fn remove(&self, values: [&str; N]) {
        self.series.lock().remove(&self.label_set(values.map(str::to_owned)));
    }

    pub(super) fn clear(&self) {
        self.series.lock().clear();
    }

    fn label_set(&self, values: [impl Into<Cow<'static, str>>; N]) -> LabelSet<N> {
        let mut labels = self.labels.iter().copied();
        values.map(|value| (labels.next().unwrap_or_default(), value.into()))
    }
}

impl<M: Metric + Clone, const N: usize> AnyFamily for Family<M, N> {
    fn remove_matching(&self, matches: &dyn Fn(&str, &str) -> bool) {
        let series = self.series.lock().clone();
        for labels in series.keys().filter(|labels| labels.iter().any(|(name, value)| matches(name, value))) {
            self.series.lock().remove(labels);
        }
    }
}

impl<M: EncodeMetric + TypedMetric, const N: usize> EncodeMetric for Family<M, N> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let series = self.series.lock().clone();
        for (labels, metric) in &series {
            metric.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }

    fn is_empty(&self) -> bool {
        self.series.lock().is_empty()
    }
}
