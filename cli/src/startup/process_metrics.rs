//! The Prometheus metrics that every Roadstead server exports: its version, facts about its machine, and the standard
//! `process_*` metrics.
//!
//! Values from `/proc` are read for each scrape. On systems without `/proc`, those metrics are missing.

use std::fs;

use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use roadstead_proto::clock::{Clock as _, SystemClock};
use rustix::process::{Resource, getrlimit};

use super::default_blob_memory;

/// `USER_HZ`, the unit of times in `/proc`. It is part of the ABI of Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// Registers the metrics of this process. `role` is the command that it runs: `serve`, `gateway` or `node`.
pub(crate) fn observe(meter: &Meter, role: &'static str) {
    let constant = |name: &'static str, help: &'static str| meter.u64_gauge(name).with_description(help).build();
    constant("roadstead_build_info", "Always 1. The labels give the version and role of the process")
        .record(1, &[KeyValue::new("version", env!("CARGO_PKG_VERSION")), KeyValue::new("role", role)]);
    constant("process_start_time_seconds", "Start time of the process, in seconds since the Unix epoch")
        .record(SystemClock.now().0 / 1000, &[]);

    let gauge = |name: &'static str, help: &'static str, read: fn() -> Option<u64>| {
        meter
            .u64_observable_gauge(name)
            .with_description(help)
            .with_callback(move |gauge| {
                if let Some(value) = read() {
                    gauge.observe(value, &[]);
                }
            })
            .build();
    };
    gauge("roadstead_machine_processors", "Number of CPUs on the machine, or the container's CPU limit", processors);
    gauge(
        "roadstead_machine_memory_bytes",
        "Total memory of the machine, or the container's memory limit",
        default_blob_memory::total_bytes,
    );
    gauge("process_resident_memory_bytes", "Resident memory", || read_proc_status("VmRSS:").map(|kib| kib * 1024));
    gauge("process_virtual_memory_bytes", "Virtual memory", || read_proc_status("VmSize:").map(|kib| kib * 1024));
    gauge("process_threads", "Number of operating system threads", || read_proc_status("Threads:"));
    gauge("process_open_fds", "Open file descriptors", open_files);
    gauge("process_max_fds", "Maximum number of open file descriptors", || getrlimit(Resource::Nofile).current);

    meter
        .f64_observable_counter("process_cpu_seconds")
        .with_description("Total user and system CPU time")
        .with_callback(|counter| {
            if let Some(seconds) = fs::read_to_string("/proc/self/stat").ok().and_then(|stat| cpu_seconds(&stat)) {
                counter.observe(seconds, &[]);
            }
        })
        .build();
}

fn processors() -> Option<u64> {
    Some(std::thread::available_parallelism().ok()?.get() as u64)
}

fn read_proc_status(key: &str) -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

fn open_files() -> Option<u64> {
    // Since Linux 6.2, the size of `/proc/self/fd` is the number of open descriptors. Unlike listing the directory,
    // reading its size needs no free descriptor and does not visit each entry. Older kernels report 0.
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// Parses the CPU time from `/proc/self/stat`: the sum of `utime` and `stime`, fields 14 and 15 in proc_pid_stat(5).
/// Fields are counted from the last `)`, because field 2 is the program's name, which may contain any character.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, from_third) = stat.rsplit_once(')')?;
    let mut ticks = from_third.split_whitespace().skip(11).map(|field| field.parse::<f64>().ok());
    Some((ticks.next()?? + ticks.next()??) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_that_of_user_and_system_mode() {
        for (stat, seconds) in [
            ("7 (roadstead) S 1 7 7 0 -1 4194560 900 0 3 0 250 100 11 12 20 0", Some(3.5)),
            ("7 (a) b (c) S 1 7 7 0 -1 4194560 900 0 3 0 250 100 11 12 20 0", Some(3.5)),
            ("7 (roadstead) S 1 7 7 0 -1 4194560 900 0 3 0 250", None),
        ] {
            assert_eq!(cpu_seconds(stat), seconds, "{stat}");
        }
    }
}
