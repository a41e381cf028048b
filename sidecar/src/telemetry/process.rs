//! The standard process metrics. Those that come from `/proc` are only available on Linux.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use rustix::process::{Resource, getrlimit};

use super::metrics::{gauge, measure};

/// The standard metrics of a process.
#[derive(Debug)]
pub(super) struct ProcessCollector {
    pub(super) started_at: SystemTime,
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // These values are the same on all supported Linux platforms.
        const PAGE_BYTES: u64 = 4096;
        const TICKS_PER_SECOND: u32 = 100;
        let encoder = &mut encoder;
        if let Ok(stat) = Stat::from_file("/proc/self/stat") {
            let ticks = u32::try_from(stat.utime + stat.stime).unwrap_or(u32::MAX);
            let cpu = ConstCounter::new(f64::from(ticks) / f64::from(TICKS_PER_SECOND));
            let (help, kind) = ("User and system CPU time", cpu.metric_type());
            cpu.encode(encoder.encode_descriptor("process_cpu", help, Some(&Unit::Seconds), kind)?)?;
            let resident = ConstGauge::new(stat.rss * PAGE_BYTES);
            let (help, kind) = ("Resident memory", resident.metric_type());
            resident.encode(encoder.encode_descriptor("process_resident_memory", help, Some(&Unit::Bytes), kind)?)?;
            gauge(encoder, "process_threads", "Threads of the process", stat.num_threads.unsigned_abs())?;
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            gauge(encoder, "process_open_fds", "Open file descriptors", open.count() as u64)?;
        }
        if let Some(max) = getrlimit(Resource::Nofile).current {
            gauge(encoder, "process_max_fds", "Maximum number of open file descriptors", max)?;
        }
        let started = self.started_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        measure(encoder, "process_start_time", "Start time of the process since 1970", Some(&Unit::Seconds), started)
    }
}
