//! Answers `key_range`, without the names that are private to others.

use proto::access::Reader;
use proto::messages::keyspace::{KeyEntry, KeyRange};
use proto::name;
use proto::record::{Record, encode};

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::requests::query_context::{ANSWER_BYTES, limit, list_end};

pub(super) fn answer(
    record: &Record<'_>,
    cluster: &Cluster,
    reader: Reader,
) -> Result<Vec<Vec<u8>>, Output> {
    let (query, [prefix, after]) = record.open::<KeyRange, 2>()?;
    if query.is_lookup == 1
        && let Some(name) = name::subject_of(prefix)
    {
        cluster.refuse_private_name(reader, name)?;
    }
    Ok(keys(cluster, reader, prefix, after, limit(query.limit)))
}

fn keys(
    cluster: &Cluster,
    reader: Reader,
    prefix: &[u8],
    after: &[u8],
    limit: usize,
) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut is_full = false;
    for (key, value) in cluster.keyspace.range(prefix, after) {
        let name = name::subject_of(key);
        if name.is_some_and(|name| !cluster.may_read_name(reader, name)) {
            continue;
        }
        let entry = KeyEntry {
            version: value.version.0,
            is_shared: name.is_some_and(|name| cluster.is_shared(name)).into(),
            ..KeyEntry::default()
        };
        let owner = name.map_or("", |name| cluster.owner_of_name(name));
        let record = encode(&entry, &[key, &value.bytes, owner.as_bytes()]);
        bytes += record.len();
        records.push(record);
        is_full = records.len() >= limit || bytes >= ANSWER_BYTES;
        if is_full {
            break;
        }
    }
    records.push(list_end(cluster, records.len(), u64::from(is_full)));
    records
}

#[cfg(test)]
mod tests;
