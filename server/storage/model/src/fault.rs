//! Disk faults, which can be turned on and off during a run.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// The faults of one disk at this moment. The default is a healthy disk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// Syncs take this long instead of the disk's usual time.
    pub slow_sync: Option<Range<Duration>>,
    /// Reads take this long instead of the usual time.
    pub slow_read: Option<Range<Duration>>,
    /// Directory operations take this long instead of the usual time.
    pub slow_name: Option<Range<Duration>>,
    /// The disk writes at most this many bytes per second.
    pub bandwidth: Option<u64>,
    /// The fraction of writes that fail with EIO and change nothing.
    pub write_error: f64,
    /// The fraction of syncs that fail with EIO. The data that such a sync covered never becomes durable, although
    /// reads still return it, because the page cache has marked it as clean.
    pub sync_error: f64,
    /// The disk is full. Creating or extending a file fails with ENOSPC, but overwriting works.
    pub full: bool,
    /// New syncs and syncs in flight do not complete until this fault is turned off.
    pub stuck: bool,
    /// Every n-th sync reports success and does nothing.
    pub lying_sync: Option<u64>,
    /// After this many more operations every operation fails, until the next crash.
    pub fuse: Option<u64>,
    /// The next write reaches the disk this many bytes away from its intended offset. Reads return it at the intended
    /// offset as long as it is cached. The fault applies to one write.
    pub misdirect: Option<i64>,
    /// The fraction of long reads, such as the WAL scan at startup, that return one flipped bit. The bit is never in
    /// the most recent write, where corruption cannot be distinguished from a torn write.
    pub rot: f64,
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Faults { slow_sync, slow_read, slow_name, write_error, sync_error, full, stuck, .. } = self;
        let Faults { lying_sync, fuse, misdirect, rot, bandwidth, .. } = self;
        let said = [
            slow_sync.as_ref().map(|took| format!("syncs take {took:?}")),
            slow_read.as_ref().map(|took| format!("reads take {took:?}")),
            slow_name.as_ref().map(|took| format!("calls on names take {took:?}")),
            bandwidth.map(|bytes| format!("writes {bytes} bytes per second")),
            (*write_error > 0.0).then(|| format!("{:.0} % of writes fail", write_error * 100.0)),
            (*sync_error > 0.0).then(|| format!("{:.0} % of syncs fail", sync_error * 100.0)),
            full.then(|| "full".to_owned()),
            stuck.then(|| "syncs do not finish".to_owned()),
            lying_sync.map(|every| format!("every {every}th sync does nothing")),
            fuse.map(|left| format!("fails after {left} operations")),
            misdirect.map(|by| format!("the next write lands {by} bytes away")),
            (*rot > 0.0).then(|| format!("{:.0} % of long reads find a flipped bit", rot * 100.0)),
        ];
        f.write_str(&said.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}
