//! The etcd versions that Evenkeel can behave as, and the version checks for rolling upgrades and downgrades.

use std::fmt;
use std::str::FromStr;

/// An etcd minor version that a member can behave as (`--release-level`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Release {
    /// The oldest supported version. It has no storage version.
    V3_5,
    /// Adds storage versions, remaining lease TTLs that survive a leader change, and downgrade information in `Status`.
    V3_6,
    /// Adds `RangeStream`, the proposer in each entry's header, and the hash at the latest compaction.
    #[default]
    V3_7,
}

impl Release {
    /// From the lowest to the highest.
    pub const ALL: [Release; 3] = [Release::V3_5, Release::V3_6, Release::V3_7];

    /// The default release.
    pub const NEWEST: Release = Release::V3_7;

    /// As on the command line: `3.7`.
    pub const fn minor(self) -> &'static str {
        match self {
            Release::V3_5 => "3.5",
            Release::V3_6 => "3.6",
            Release::V3_7 => "3.7",
        }
    }

    /// In the format of cluster versions and storage versions: `3.7.0`.
    pub const fn cluster(self) -> &'static str {
        match self {
            Release::V3_5 => "3.5.0",
            Release::V3_6 => "3.6.0",
            Release::V3_7 => "3.7.0",
        }
    }

    /// The server version reported to clients, which use it to decide what features are available.
    pub const fn server(self) -> &'static str {
        match self {
            Release::V3_5 => "3.5.21",
            Release::V3_6 => "3.6.16",
            Release::V3_7 => "3.7.3",
        }
    }

    /// The previous release, which is the only valid downgrade target.
    pub fn below(self) -> Option<Release> {
        Release::ALL.into_iter().rev().find(|level| *level < self)
    }

    /// The release whose features a cluster version enables: the highest one that is not above it. If the version is
    /// older than all releases or has not been decided yet, this is the oldest release.
    pub fn turned_on_by(version: Option<Version>) -> Release {
        let reached = |level: &Release| version.is_some_and(|version| level.version() <= version);
        Release::ALL.into_iter().rev().find(reached).unwrap_or(Release::V3_5)
    }

    /// The major and minor version.
    pub const fn version(self) -> Version {
        let minor = match self {
            Release::V3_5 => 5,
            Release::V3_6 => 6,
            Release::V3_7 => 7,
        };
        Version { major: 3, minor }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.minor())
    }
}

/// Parses a supported release, such as `3.7`. A patch version is ignored.
impl FromStr for Release {
    type Err = NotAVersion;

    fn from_str(text: &str) -> Result<Release, NotAVersion> {
        let version = text.parse()?;
        Release::ALL.into_iter().find(|level| level.version() == version).ok_or(NotAVersion)
    }
}

/// The text is not a version, or not a supported one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAVersion;

impl fmt::Display for NotAVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let levels = Release::ALL.map(Release::minor).join(", ");
        write!(f, "it must be one of {levels}")
    }
}

/// Evenkeel's own version.
pub const EVENKEEL: &str = env!("CARGO_PKG_VERSION");

/// A cluster version or storage version. It has no patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The major version, currently always 3.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}

impl Version {
    /// The lowest cluster version, which is used until all members have reported their versions.
    pub const LOWEST: Version = Version { major: 3, minor: 0 };
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

/// Parses `MAJOR.MINOR` or a semantic version, as etcd does.
impl FromStr for Version {
    type Err = NotAVersion;

    fn from_str(text: &str) -> Result<Version, NotAVersion> {
        let release = text.split_once('+').map_or(text, |(release, _)| release);
        let release = release.split_once('-').map_or(release, |(release, _)| release);
        let number = |part: &str| {
            let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            part.parse().ok().filter(|_| digits).ok_or(NotAVersion)
        };
        let parts: Vec<u32> = release.split('.').map(number).collect::<Result<_, _>>()?;
        match parts[..] {
            [major, minor] | [major, minor, _] => Ok(Version { major, minor }),
            _ => Err(NotAVersion),
        }
    }
}

/// The member's release is older than the storage version of its data, or than the cluster version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooLow {
    release: Release,
    what: &'static str,
    version: Version,
}

impl fmt::Display for TooLow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TooLow { release, what, version } = self;
        write!(
            f,
            "invalid downgrade; server version is lower than determined {what} version: this member runs release \
             {release}, the {what} version is {version}. Start it with release {}.{}; to go back to {release}, then \
             run \"etcdctl downgrade enable {release}\" and wait for \"The server is ready to downgrade\" in this \
             member's log",
            version.major, version.minor
        )
    }
}

/// Fails if the cluster version is above `release`.
pub fn follow(release: Release, cluster: Option<Version>) -> Result<(), TooLow> {
    let above = cluster.filter(|cluster| release.version() < *cluster);
    above.map_or(Ok(()), |version| Err(TooLow { release, what: "cluster", version }))
}

/// Checks that a member of this release may open the stored data, and returns the release of its storage version.
pub fn admit(release: Release, storage: Version, cluster: Option<Version>) -> Result<Release, TooLow> {
    if release.version() < storage {
        return Err(TooLow { release, what: "storage", version: storage });
    }
    follow(release, cluster).map(|()| Release::turned_on_by(Some(storage)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_read_as_they_are_printed() {
        for level in Release::ALL {
            for text in [level.minor(), level.cluster(), level.server()] {
                assert_eq!(text.parse(), Ok(level), "{text}");
            }
            assert_eq!(level.version().to_string(), level.cluster());
        }
        for text in ["", "3", "3.", "3.8", "4.6", "v3.6", "3.6.0.0", "3.+6", "3.6.x", " 3.6"] {
            assert_eq!(text.parse::<Release>(), Err(NotAVersion), "{text:?}");
        }
    }

    #[test]
    fn versions_are_what_etcd_takes_for_them() {
        for (text, minor) in [("3.6", 6), ("3.6.0", 6), ("3.6.5", 6), ("3.8.0-alpha.0", 8), ("3.7.0+git", 7)] {
            assert_eq!(text.parse(), Ok(Version { major: 3, minor }), "{text}");
        }
    }

    #[test]
    fn a_version_turns_on_the_highest_level_not_above_it() {
        let on = |text: &str| Release::turned_on_by(text.parse().ok());
        let all = [("3.0.0", "3.5"), ("3.5.0", "3.5"), ("3.6.0", "3.6"), ("3.7.0", "3.7"), ("3.8.0", "3.7")];
        for (version, level) in all {
            assert_eq!(on(version).minor(), level, "{version}");
        }
        assert_eq!(Release::turned_on_by(None), Release::V3_5);
    }

    #[test]
    fn a_downgrade_goes_one_level_down() {
        assert_eq!(Release::ALL.map(Release::below), [None, Some(Release::V3_5), Some(Release::V3_6)]);
    }

    const V: [Version; 3] = [Release::V3_5.version(), Release::V3_6.version(), Release::V3_7.version()];

    #[test]
    fn a_member_opens_what_is_not_above_its_release() {
        for (release, storage, cluster, opened) in [
            (Release::V3_7, V[2], Some(V[2]), Ok(Release::V3_7)),
            (Release::V3_7, V[0], None, Ok(Release::V3_5)),
            (Release::V3_6, V[1], Some(V[1]), Ok(Release::V3_6)),
            (Release::V3_6, V[2], Some(V[1]), Err("storage")),
            (Release::V3_6, V[1], Some(V[2]), Err("cluster")),
            (Release::V3_5, V[1], None, Err("storage")),
            (Release::V3_7, Version { major: 3, minor: 8 }, None, Err("storage")),
        ] {
            let found = admit(release, storage, cluster).map_err(|refused| refused.what);
            assert_eq!(found, opened, "{release} {storage} {cluster:?}");
        }
        let refusal = admit(Release::V3_6, V[2], Some(V[1])).expect_err("above").to_string();
        assert!(refusal.contains("Start it with release 3.7; to go back to 3.6"), "{refusal}");
    }
}
