//! Tests of the field names that masters and clients rely on, and of records that gain fields.

use proto::catalogue::{self, MESSAGES};
use proto::ids::{NodeId, RequestId};
use proto::messages::job::JobsRead;
use proto::messages::raft::MemberJoin;
use proto::record::{GENERIC_LENGTH, Layout, Message, Record, encode, set_request_id, stamp};

fn has(layout: &Layout, name: &str) -> bool {
    layout.fields.iter().any(|field| field.name == name && field.offset < layout.first_length)
}

#[test]
fn a_change_has_a_session_index_and_its_reply_has_an_index() {
    for layout in MESSAGES {
        let Some((rule, reply)) = layout.answer else { continue };
        assert_eq!(has(layout, "session_index"), rule.is_change(), "{}", layout.name);
        if rule.is_change() {
            assert!(!has(layout, "seen_index"), "{}", layout.name);
            assert!(has(catalogue::layout(reply).unwrap(), "index"), "{}", layout.name);
        }
    }
}

#[test]
fn a_later_field_is_encoded_only_when_it_is_set() {
    for (format, length) in [(0, MemberJoin::FIRST_LENGTH), (2, size_of::<MemberJoin>())] {
        let bytes = encode(&MemberJoin { format, ..MemberJoin::default() }, &[b"here"]);
        assert_eq!(bytes.len(), length + 4);
        let (read, [address]) = Record::first(&bytes).unwrap().open::<MemberJoin, 1>().unwrap();
        assert_eq!((read.format, address), (format, &b"here"[..]));
    }
}

#[test]
fn the_log_form_drops_sender_fields_and_unknown_fields_and_parts() {
    let plain = encode(&JobsRead::default(), &[b"anna"]);
    let (fixed, body) = plain.split_at(size_of::<JobsRead>());
    let mut sent = [fixed, b"field", body, b"part"].concat();
    sent[GENERIC_LENGTH - 8] += 5;
    sent[JobsRead::ENVELOPE_OFFSET] += 4;
    stamp(&mut sent, NodeId(7), 8, 9);
    set_request_id(&mut sent, RequestId(10));
    assert_eq!(Record::first(&sent).unwrap().to_keep().unwrap(), plain);
}
