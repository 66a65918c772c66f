//! Processor time and resident memory of a process and its children, as accounted by the kernel.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Length of a tick in `/proc/<pid>/stat`. The kernel's ABI fixes it at a hundredth of a second on every architecture
/// that Rust's standard library supports for Linux servers.
const TICK: Duration = Duration::from_millis(10);

/// Processor time used so far by the given processes and their children, in user and kernel mode.
///
/// # Errors
///
/// When one of the given processes has ended.
pub fn processor_time(pids: &[u32]) -> io::Result<Duration> {
    let mut ticks = 0;
    for pid in family(pids)? {
        ticks += parse_ticks(&read(pid, "stat")?).ok_or_else(|| missing_field(pid, "stat"))?;
    }
    Ok(TICK * u32::try_from(ticks).unwrap_or(u32::MAX))
}

/// The processor ticks of the machine since it booted: the busy ticks, and the total.
pub(super) fn machine_ticks() -> Option<(u64, u64)> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let ticks: Vec<u64> =
        stat.lines().next()?.split_whitespace().filter_map(|field| field.parse().ok()).take(8).collect();
    let all = ticks.iter().sum();
    // The two subtracted fields are `idle` and `iowait`.
    Some((all - ticks.get(3..5)?.iter().sum::<u64>(), all))
}

/// The number of processors that this process may use.
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The processors and the memory of this machine, in words.
pub fn describe_machine() -> String {
    let file = |name: &str| fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
    let processor = file("cpuinfo");
    let model = processor.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));

    let memory =
        parse_kibibytes(&file("meminfo"), "MemTotal").map(|total| format!(", {:.0} GB", total as f64 * 1024.0 / 1e9));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    format!("{} × {model}{}", processors(), memory.unwrap_or_default())
}

/// The peak resident memory of the processes and their children since [`reset_peak`], in bytes.
///
/// # Errors
///
/// When one of the given processes has ended.
pub fn peak_resident(pids: &[u32]) -> io::Result<u64> {
    resident(pids, "VmHWM")
}

/// The current resident memory of the processes and their children, in bytes.
///
/// # Errors
///
/// When one of the given processes has ended.
pub fn current_resident(pids: &[u32]) -> io::Result<u64> {
    resident(pids, "VmRSS")
}

/// Resets the kernel's record of the peak resident memory of these processes to their current use.
///
/// # Errors
///
/// When a process has ended or belongs to another user.
pub fn reset_peak(pids: &[u32]) -> io::Result<()> {
    family(pids)?.into_iter().try_for_each(|pid| fs::write(path(pid, "clear_refs"), "5"))
}

fn resident(pids: &[u32], field: &str) -> io::Result<u64> {
    let mut bytes = 0;
    for pid in family(pids)? {
        bytes += parse_kibibytes(&read(pid, "status")?, field).ok_or_else(|| missing_field(pid, field))? * 1024;
    }
    Ok(bytes)
}

/// The given processes and the children of their main threads, such as the workers of nginx.
fn family(pids: &[u32]) -> io::Result<Vec<u32>> {
    let mut family = pids.to_vec();
    for pid in pids {
        let children = read(*pid, &format!("task/{pid}/children"))?;
        family.extend(children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
    }
    Ok(family)
}

fn path(pid: u32, file: &str) -> PathBuf {
    format!("/proc/{pid}/{file}").into()
}

fn read(pid: u32, file: &str) -> io::Result<String> {
    let path = path(pid, file);
    fs::read_to_string(&path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn missing_field(pid: u32, field: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("process {pid}: /proc has no field {field}"))
}

/// Returns the sum of user and system ticks from `/proc/<pid>/stat`. The process name before these fields is in
/// parentheses and may itself contain parentheses.
fn parse_ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let user = fields.next()?.parse::<u64>().ok()?;
    let system = fields.next()?.parse::<u64>().ok()?;
    Some(user + system)
}

fn parse_kibibytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_names_may_contain_parentheses() {
        let stat = "42 (a ) (b) S 1 42 42 0 -1 4194304 100 0 0 0 250 31 7 8 20 0 1 0 100 1000 10";
        assert_eq!(parse_ticks(stat), Some(281));
        assert_eq!(parse_ticks(""), None);
    }

    #[test]
    fn memory_fields_are_found_by_name() {
        let status = "Name:\tx\nVmHWMark:\t1 kB\nVmHWM:\t    1234 kB\nVmRSS:\t 99 kB\n";
        assert_eq!(parse_kibibytes(status, "VmHWM"), Some(1234));
        assert_eq!(parse_kibibytes(status, "VmSwap"), None);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn this_process_can_be_read() {
        let this = [std::process::id()];
        assert!(processor_time(&this).is_ok());
        assert!(peak_resident(&this).unwrap() >= 1 << 20);
    }
}
