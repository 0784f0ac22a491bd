//! Metrics of the disk that holds a node's data directory.

use std::time::Duration;

use base::disk::DiskOutlook;

use super::{FloatGauge, Gauge, metrics, signed};

/// The forecast of a disk that is not filling: ten years, since not every collector accepts infinity.
const MAX_DAYS: f64 = 3_650.0;

metrics! {
    /// Metric handles of a node's disk. Cheap to clone.
    pub struct DiskMetrics {
        size: Gauge = "portolan_disk_size_bytes", "Size of the file system of the data directory, in bytes";
        free: Gauge = "portolan_disk_free_bytes", "Free space on the file system of the data directory, in bytes";
        full_in: FloatGauge = "portolan_disk_full_in_seconds",
            "Time until the disk of the data directory is full at the present rate; ten years if it is not filling";
        write_age: FloatGauge = "portolan_disk_oldest_write_age_seconds",
            "Age of the oldest unfinished write to the data directory; from 2 s the disk counts as hanging";
    }
}

impl DiskMetrics {
    /// Publishes a measurement. `disk` is `None` if the disk's space is unknown.
    pub fn set(&self, disk: Option<DiskOutlook>, oldest_write_age: Duration) {
        self.write_age.set(oldest_write_age.as_secs_f64());
        self.size.set(disk.map_or(0, |disk| signed(disk.size_bytes)));
        self.free.set(disk.map_or(0, |disk| signed(disk.free_bytes)));
        self.full_in.set(disk.map_or(MAX_DAYS, |disk| disk.full_in_days().min(MAX_DAYS)) * 86_400.0);
    }
}
