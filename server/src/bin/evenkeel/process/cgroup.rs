//! The memory limit of the cgroup that this process runs in, for version 1 and version 2 of cgroups.

use std::path::Path;

/// Version 1 shows a number near 2^63 when there is no limit.
const UNLIMITED_MIN: u64 = 1 << 60;

/// The lowest memory limit of the process's cgroup and of its visible ancestors.
pub fn memory_limit() -> Option<u64> {
    memory_limit_in(|path| String::from_utf8(super::read_file(path.to_str()?).ok()?).ok())
}

fn memory_limit_in(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let (groups, mounts) = (read("/proc/self/cgroup".as_ref())?, read("/proc/self/mountinfo".as_ref())?);
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let limit_of_mount = |line: &str| {
        let (place, kind) = line.split_once(" - ")?;
        let (root, mounted_at) = (place.split(' ').nth(3)?, Path::new(place.split(' ').nth(4)?));
        let (is_version_2, files) = match kind.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => (true, &["memory.max", "memory.high"][..]),
            ["cgroup", _, options] if has_memory(options) => (false, &["memory.limit_in_bytes"][..]),
            _ => return None,
        };
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            if is_version_2 { controllers.is_empty() } else { has_memory(controllers) }.then_some(group)
        })?;
        // A container often has its own cgroup mounted as the root, while `/proc/self/cgroup` shows the path on the
        // host.
        let own = mounted_at.join(Path::new(group).strip_prefix(root).unwrap_or(Path::new("")));
        let visible = own.ancestors().take_while(|folder| folder.starts_with(mounted_at));
        let paths = visible.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()).min()
    };
    mounts.lines().filter_map(limit_of_mount).min().filter(|limit| *limit < UNLIMITED_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_2: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
        memory_limit_in(|path| all.iter().find(|file| Path::new(file.0) == path).map(|file| format!("{}\n", file.1)))
    }

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let files = [("/cg/pod/box/memory.max", "max"), ("/cg/pod/memory.max", "900"), ("/cg/other/memory.max", "1")];
        assert_eq!(limit("0::/pod/box", VERSION_2, &files), Some(900));
        assert_eq!(limit("0::/", VERSION_2, &[("/cg/memory.max", "900"), ("/cg/memory.high", "700")]), Some(700));
        assert_eq!(limit("0::/", VERSION_2, &[("/cg/memory.max", "max")]), None);
        assert_eq!(limit("", "", &[]), None);
    }

    #[test]
    fn version_1_is_found_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/elsewhere\n4:memory:/docker/box\n0::/";
        let mounts = |root| format!("{VERSION_2}\n31 24 0:27 {root} /cg1 rw - cgroup cgroup rw,memory");
        let none = ("/cg1/memory.limit_in_bytes", "9223372036854771712");
        assert_eq!(limit(groups, &mounts("/"), &[none, ("/cg1/docker/box/memory.limit_in_bytes", "500")]), Some(500));
        assert_eq!(limit(groups, &mounts("/docker/box"), &[("/cg1/memory.limit_in_bytes", "600")]), Some(600));
        assert_eq!(limit(groups, &mounts("/"), &[none]), None);
    }
}
