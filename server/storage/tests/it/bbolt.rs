//! Tests of the bbolt reader and writer. The server's tests verify that etcd and Evenkeel can read each other's files.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_storage::bbolt::{Layout, ReadError, Reader, Writer};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn write(buckets: &[Rows]) -> Bytes {
    let make = |layout| {
        let mut writer = Writer::new(layout);
        for (rows, name) in buckets.iter().zip(["a", "b", "c"]) {
            rows.iter().for_each(|(key, value)| writer.put(key, value));
            writer.close_bucket(name);
        }
        (writer.finish(), writer.take())
    };
    let (layout, file) = make(make(Layout::default()).0);
    assert_eq!(layout.bytes(), file.len() as u64);
    file
}

fn read(file: &Bytes) -> Result<Vec<Rows>, ReadError> {
    let mut reader = Reader::open(file)?;
    let mut all = Vec::new();
    for bucket in reader.buckets()? {
        let mut rows = reader.rows(&bucket)?;
        let rows = std::iter::from_fn(|| rows.next_row().transpose());
        all.push(rows.map(|row| row.map(|(key, value)| (key.into(), value.into()))).collect::<Result<_, _>>()?);
    }
    Ok(all)
}

fn numbered(count: u32, bytes: usize) -> Rows {
    (0..count).map(|number| (number.to_be_bytes().into(), vec![7; bytes])).collect()
}

/// Long ones make deep trees of few rows.
fn bytes(least: usize) -> impl Strategy<Value = Vec<u8>> {
    (any::<u8>(), prop_oneof![least..20, least..9_000]).prop_map(|(byte, len)| vec![byte; len])
}

proptest! {
    #[test]
    fn what_was_written_is_read(buckets in vec(btree_map(bytes(1), bytes(0), 0..120), 0..4)) {
        prop_assert!(read(&write(&buckets)).unwrap() == buckets);
    }
}

#[test]
fn no_size_of_value_wastes_a_quarter_of_the_file() {
    for bytes in [512, 1_400, 2_100, 4_100, 8_200] {
        assert!(write(&[numbered(1_000, bytes)]).len() * 3 < 1_000 * bytes * 4, "{bytes}");
    }
}

#[test]
fn a_damaged_page_is_named_and_never_a_panic() {
    let file = write(&[numbered(12, 900), Rows::new()]);
    let mut faults = std::collections::BTreeSet::new();
    for at in (0..file.len()).filter(|at| at % 4_096 < 100) {
        for bit in 0..8 {
            let mut damaged = file.to_vec();
            damaged[at] ^= 1 << bit;
            match read(&damaged.into()) {
                Err(ReadError::Damaged(_, what)) => _ = faults.insert(what),
                other => assert!(other.is_ok(), "one meta is enough: {at}"),
            }
        }
    }
    assert!(10 <= faults.len(), "{faults:?}");
    assert!(matches!(read(&file.slice(..file.len() - 1)), Err(ReadError::CutShort { .. })));
    assert!(matches!(read(&file.slice(8_192..)), Err(ReadError::NoDatabase)));
}
