//! Finds a process's memory limit in the files of cgroups version 1 or 2. The defaults of several flags depend on it.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// Version 1 shows a number near 2^63 when there is no limit.
const UNLIMITED_MIN: u64 = 1 << 60;

fn split(bytes: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    bytes.split(move |byte| *byte == separator)
}

fn number(bytes: &[u8]) -> Option<u64> {
    str::from_utf8(bytes).ok()?.trim().parse().ok()
}

/// Decodes a path in `mountinfo`, where white space and backslashes are written in octal, such as `\040`.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut pieces = split(field, b'\\');
    let mut path = pieces.next().unwrap_or_default().to_vec();
    for piece in pieces {
        let byte = piece.get(..3).and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        path.push(byte.unwrap_or(b'\\'));
        path.extend(if byte.is_some() { &piece[3..] } else { piece });
    }
    OsString::from_vec(path).into()
}

/// The lowest memory limit of the process's cgroup and its ancestors. Version 2 hides the ancestors above the mount.
///
/// The files are read as bytes, because the name of any other mount may be invalid UTF-8.
pub fn memory_limit_in(read: impl Fn(&Path) -> Option<Vec<u8>>) -> Option<u64> {
    let groups = read("/proc/self/cgroup".as_ref())?;
    let mounts = read("/proc/self/mountinfo".as_ref())?;
    let has_memory = |list: &[u8]| split(list, b',').any(|name| name == b"memory");
    let limit_of_mount = |line: &[u8]| {
        let fields = Vec::from_iter(split(line, b' '));
        let [_, _, _, root, mounted_at, .., b"-", kind, _, options] = fields[..] else { return None };
        let (is_version_2, files) = match kind {
            b"cgroup2" => (true, &["memory.max", "memory.high"][..]),
            b"cgroup" if has_memory(options) => (false, &["memory.limit_in_bytes"][..]),
            _ => return None,
        };
        let group = split(&groups, b'\n').find_map(|line| {
            let mut fields = line.splitn(3, |byte| *byte == b':');
            let controllers = fields.nth(1)?;
            let group = Path::new(OsStr::from_bytes(fields.next()?));
            if is_version_2 { controllers.is_empty() } else { has_memory(controllers) }.then_some(group)
        })?;
        // A container often has its own cgroup mounted as the root, while `/proc/self/cgroup` shows the path on the
        // host.
        let mounted_at = unescaped(mounted_at);
        let relative = group.strip_prefix(unescaped(root)).ok();
        let own = mounted_at.join(relative.unwrap_or(Path::new("")));
        let limits = own.ancestors().take_while(|folder| folder.starts_with(&mounted_at)).flat_map(|folder| {
            // In version 1, this line includes the ancestors that are not mounted.
            let stat = read(&folder.join("memory.stat")).unwrap_or_default();
            let inherited =
                split(&stat, b'\n').find_map(|line| number(line.strip_prefix(b"hierarchical_memory_limit ")?));
            files.iter().filter_map(|file| number(&read(&folder.join(file))?)).chain(inherited).min()
        });
        Some((relative.is_none(), limits.min().unwrap_or(u64::MAX), is_version_2))
    };
    // A mount that does not contain the cgroup's path counts only if no mount of the same version does.
    let found = Vec::from_iter(split(&mounts, b'\n').filter_map(limit_of_mount));
    let best = [false, true].into_iter().filter_map(|version| found.iter().filter(|mount| mount.2 == version).min());
    best.map(|(_, limit, _)| *limit).min().filter(|limit| *limit < UNLIMITED_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_2: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
        // A question mark stands for a byte that is invalid in UTF-8.
        let bytes =
            |text: &str| text.bytes().map(|byte| if byte == b'?' { 0xff } else { byte }).chain(*b"\n").collect();
        memory_limit_in(|path| all.iter().find(|file| Path::new(file.0) == path).map(|file| bytes(file.1)))
    }

    #[test]
    fn version_1_reports_the_limit_of_an_ancestor_that_is_not_mounted() {
        let stat = [("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 900")];
        assert_eq!(limit("4:memory:/task/box", "1 1 0:1 /task/box /cg rw - cgroup none rw,memory", &stat), Some(500));
    }

    #[test]
    fn unusual_names_and_the_mounts_of_other_cgroups_do_not_hide_the_limit() {
        let mounts = [
            "1 1 0:1 / /media/? rw - vfat /dev/sdb rw",
            r"2 1 0:2 /a\134x2db /c\040g rw - cgroup2  rw",
            "3 1 0:2 /other /other rw - cgroup2 none rw",
        ];
        let files = [("/c g/c:d/memory.max", "500"), ("/other/memory.max", "1")];
        assert_eq!(limit(r"0::/a\x2db/c:d", &mounts.join("\n"), &files), Some(500));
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
