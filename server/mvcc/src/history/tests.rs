use super::*;

/// A history from text: `2` is a put at (2, 0), `3t` a tombstone, `3.1` a put at (3, 1).
fn history(text: &str) -> History {
    let mut history: Option<History> = None;
    for word in text.split_whitespace() {
        let (word, tombstone) = word.strip_suffix('t').map_or((word, false), |word| (word, true));
        let (main, sub) = word.split_once('.').unwrap_or((word, "0"));
        let at = At { main: main.parse().unwrap(), sub: sub.parse().unwrap() };
        let before = history.as_ref().map(History::latest).filter(|latest| latest.version.is_live());
        let value = ValueRef { segment: 1, offset: at.main as u32 * 10 + at.sub, len: 1, crc: 0 };
        let version = match before {
            _ if tombstone => Version::TOMBSTONE,
            Some(Stored { version, .. }) => {
                Version { version: version.version + 1, kind: VersionKind::Put(value), ..version }
            }
            None => Version { create: at.main, version: 1, lease: 0, kind: VersionKind::Put(value) },
        };
        match &mut history {
            Some(history) => history.push(at, version),
            None => history = Some(History::one(at, version)),
        }
    }
    history.unwrap()
}

fn print(history: &History) -> String {
    let words = history.all().map(|Stored { at, version }| {
        let sub = if at.sub == 0 { String::new() } else { format!(".{}", at.sub) };
        format!("{}{sub}{}", at.main, if version.is_live() { "" } else { "t" })
    });
    words.collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(versions: &str, floor: i64, kept: &str) {
    let mut history = history(versions);
    let dead_at = history.summarize().dead_at;
    let hidden = Vec::from_iter(history.kept(At::BEFORE_ALL, floor));
    let (dead, left) = history.compact(floor, usize::MAX);
    assert_eq!(hidden, Vec::from_iter(history.all().filter(|_| left)), "it looks the same before it is swept");
    assert_eq!(if left { print(&history) } else { String::new() }, kept);
    assert_eq!(dead_at <= floor, !dead.is_empty(), "the summary says when there is something to drop");
    if left {
        assert!(floor < history.summarize().dead_at, "compacting once is enough");
    }
}

#[test]
fn the_last_put_before_the_floor_stays() {
    check("2 4 7", 1, "2 4 7");
    check("2 4 7", 3, "2 4 7");
    check("2 4 7", 4, "4 7");
    check("2 4 7", 6, "4 7");
    check("2 4 7", 7, "7");
    check("2 4 7", 90, "7");
}

#[test]
fn a_tombstone_at_the_floor_stays_and_below_it_goes() {
    check("2 4 5t", 4, "4 5t");
    check("2 4 5t", 5, "5t");
    check("2 4 5t", 6, "");
    check("2 5t 9", 5, "5t 9");
    check("2 5t 9", 6, "9");
    check("2 5t 9", 9, "9");
}

#[test]
fn a_revision_is_kept_whole_or_not_at_all() {
    check("2 5.0t 5.1", 5, "5t 5.1");
    check("2 5.0t 5.1", 6, "5.1");
    check("5.0 5.1t", 5, "5 5.1t");
    check("5.0 5.1t", 6, "");
    check("5.0 5.1 5.2 9", 5, "5 5.1 5.2 9");
    check("5.0 5.1 5.2 9", 6, "5.2 9");
}

#[test]
fn etcds_own_example_of_generations() {
    for (floor, kept) in [(1, "1 2 3t 4 5t"), (2, "2 3t 4 5t"), (4, "4 5t"), (5, "5t"), (6, "")] {
        check("1 2 3t 4 5t", floor, kept);
    }
    check("1 2 3t 4 5t", 3, "3t 4 5t");
}

#[test]
fn a_shared_value_goes_with_its_last_version() {
    let mut history = history("2 4 6");
    let value = history.latest().version.value();
    let keep = Version { lease: 7, ..history.latest().version };
    history.push(At { main: 8, sub: 0 }, keep);
    history.push(At { main: 9, sub: 0 }, Version::TOMBSTONE);
    let freed = |history: &mut History, floor| {
        let (dead, _) = history.compact(floor, usize::MAX);
        dead.iter().filter(|(_, frees)| *frees).map(|(stored, _)| stored.version.value()).collect::<Vec<_>>()
    };
    assert_eq!(freed(&mut history, 7).len(), 2, "versions 2 and 4");
    assert_eq!(freed(&mut history, 8), [], "6 goes, 8 still has its value");
    assert_eq!(freed(&mut history, 9), [value]);
}

#[test]
fn a_shared_value_moves_for_all_its_versions() {
    let mut history = history("2 4");
    let from = history.latest().version.value();
    let to = ValueRef { segment: 8, ..from };
    history.push(At { main: 6, sub: 0 }, Version { version: 3, ..history.latest().version });
    assert!(!history.relocate(At { main: 2, sub: 0 }, from, to), "version 2 has another value");
    assert!(history.relocate(At { main: 6, sub: 0 }, from, to));
    let places: Vec<_> = history.all().map(|stored| stored.version.value().segment).collect();
    assert_eq!(places, [1, 8, 8]);
    assert!(!history.relocate(At { main: 4, sub: 0 }, from, to), "nothing is left at the old place");
}

#[test]
fn the_single_version_case_takes_no_allocation_and_32_bytes() {
    assert_eq!(size_of::<History>(), 32);
    assert!(matches!(history("2"), History::Fresh { .. }));
    let mut compacted = history("2 3t 4");
    compacted.compact(9, usize::MAX);
    assert!(matches!(compacted, History::Fresh { .. }));
}

#[test]
fn reads_between_versions_see_the_older_one() {
    let history = history("2 4 5t 8");
    let version_at = |main| history.at(main).map(|stored| stored.at.main);
    assert_eq!(
        (1..10).map(version_at).collect::<Vec<_>>(),
        [None, Some(2), Some(2), Some(4), Some(5), Some(5), Some(5), Some(8), Some(8)]
    );
}

#[test]
fn the_compact_form_of_a_deleted_key_behaves_like_the_general_form() {
    let changes: [fn(&mut History, i64); 5] = [
        |history, _| assert!(history.pop()),
        |history, _| history.push(At::start_of(9), self::history("9").latest().version),
        |history, floor| _ = history.compact(floor, 1),
        |history, floor| _ = history.compact(floor, 2),
        |history, main| {
            let from = history.all().next().unwrap().version.value();
            history.relocate(At::start_of(main), from, ValueRef { segment: 8, ..from });
        },
    ];
    let observe = |history: &History, main| {
        let mut visited = Vec::new();
        history.for_each(|stored| visited.push(stored));
        (visited, history.summarize(), history.at(main), Vec::from_iter(history.since(At::start_of(main))))
    };
    for text in ["2 5t", "5.0 5.1t"] {
        let compact = history(text);
        let mut general = history(&format!("{text} 8"));
        general.pop();
        assert!(matches!((&compact, &general), (History::Deleted(_), History::Many(_))));
        for (main, change) in (1..8).flat_map(|main| changes.map(|change| (main, change))) {
            let mut copies = [compact.clone(), general.clone()];
            copies.iter_mut().for_each(|copy| change(copy, main));
            assert_eq!(observe(&copies[0], main), observe(&copies[1], main), "{text} at {main}");
            assert_eq!(observe(&compact, main), observe(&general, main), "{text} at {main}");
        }
    }
}
