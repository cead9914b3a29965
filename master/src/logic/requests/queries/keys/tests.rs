//! Tests that paged replies end at the right place and that the next page continues there.

use proto::ids::LogIndex;
use proto::messages::job::ListEnd;
use proto::record::Records;

use super::*;
use crate::logic::replicated::applying::commands::Write;
use crate::logic::requests::query_context::ANSWER_RECORDS;

/// Returns the keys of a page, and whether more pages follow.
fn page(cluster: &Cluster, after: &[u8], limit: usize) -> (Vec<Vec<u8>>, bool) {
    let mut records = keys(cluster, Reader::All, b"k", after, limit);
    let read = |bytes: &[u8]| {
        let record = Records::of(bytes).next().unwrap().unwrap();
        let (_, [key, ..]) = record.open::<KeyEntry, 3>().unwrap();
        key.to_vec()
    };
    let end = records.pop().unwrap();
    let end = Records::of(&end).next().unwrap().unwrap().read::<ListEnd>().unwrap();
    assert_eq!({ end.count }, records.len() as u64);
    (records.iter().map(|it| read(it)).collect(), end.next != 0)
}

#[test]
fn pages_of_keys_are_limited_by_size_and_continue_without_gaps() {
    let key = |number: usize| format!("k{number:04}").into_bytes();
    let value = vec![7; ANSWER_BYTES / 10];
    let mut cluster = Cluster::default();
    let put = |number: usize| Write { key: key(number), value: Some(value.clone()) };
    cluster.keyspace.transact(&[], (0..35).map(put).collect(), LogIndex(3));
    let (mut after, mut sizes, mut found) = (Vec::new(), Vec::new(), Vec::new());
    loop {
        let (keys, is_more) = page(&cluster, &after, ANSWER_RECORDS);
        sizes.push(keys.len());
        after = keys.last().cloned().unwrap_or_default();
        found.extend(keys);
        if !is_more {
            break;
        }
    }
    assert_eq!(sizes, [10, 10, 10, 5]);
    assert_eq!(found, (0..35).map(key).collect::<Vec<_>>());
    assert_eq!(page(&cluster, b"", 3), ((0..3).map(key).collect(), true));

    // A value that exceeds the page size gets a page of its own.
    let large = Write { key: key(0), value: Some(vec![7; 2 * ANSWER_BYTES]) };
    cluster.keyspace.transact(&[], vec![large], LogIndex(4));
    assert_eq!(page(&cluster, b"", ANSWER_RECORDS), (vec![key(0)], true));
}
