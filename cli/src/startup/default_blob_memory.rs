//! Finds out how much memory the machine or the container has, and derives the default size of the in-memory blob cache
//! (`blob_memory`) from it.

use std::path::Path;

use roadstead_proto::limits::BLOB_MEMORY_DEFAULT;

/// Memory that the default leaves free: about 1.2 GiB for a busy single server whose other caches are full, and the
/// rest for the operating system.
const OTHER_BYTES: u64 = 1408 << 20;
const LEAST_BYTES: u64 = 64 << 20;

pub(super) fn default_blob_memory() -> u64 {
    blob_memory(|path| std::fs::read_to_string(path).ok())
}

/// The memory of the machine, or the cgroup limit if that is lower. `None` on systems without `/proc`.
pub(super) fn total_bytes() -> Option<u64> {
    lowest_limit(|path| std::fs::read_to_string(path).ok())
}

fn blob_memory(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let Some(total) = lowest_limit(read) else { return BLOB_MEMORY_DEFAULT };
    (total / 4).min(total.saturating_sub(OTHER_BYTES)).max(LEAST_BYTES)
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let kibibytes = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
        kibibytes.parse::<u64>().ok()?.checked_mul(1024)
    });

    // Each line of `/proc/self/cgroup` is `ID:CONTROLLERS:PATH`, see cgroups(7). The memory limits of the parent
    // cgroups apply too, so they are collected as well.
    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, group, file) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", group, "memory.max"),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", group, "memory.limit_in_bytes"),
            _ => continue,
        };
        let files =
            Path::new(group.trim_start_matches('/')).ancestors().map(|group| Path::new(root).join(group).join(file));
        limits.extend(files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()));
    }

    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_lowest_limit() {
        for (cgroup, file, limit, mebibytes) in [
            ("0::/", "/sys/fs/cgroup/memory.max", "max\n", 4096),
            ("0::/", "/sys/fs/cgroup/memory.max", "2147483648\n", 512),
            ("0::/system.slice/roadstead.service", "/sys/fs/cgroup/system.slice/memory.max", "1610612736\n", 128),
            ("5:cpu:/\n4:memory:/docker/1f", "/sys/fs/cgroup/memory/memory.limit_in_bytes", "536870912\n", 64),
        ] {
            let files =
                [("/proc/meminfo", "MemTotal:       16777216 kB\n"), ("/proc/self/cgroup", cgroup), (file, limit)];
            let read = |path: &Path| files.iter().find(|(name, _)| path == *name).map(|(_, text)| (*text).to_owned());
            assert_eq!(blob_memory(read) >> 20, mebibytes, "{cgroup}");
        }
        assert_eq!(blob_memory(|_| None), BLOB_MEMORY_DEFAULT, "another operating system");
    }
}
