//! Tests fetches of a range of a block.

use proto::proof::PIECE_BYTES;

use super::*;

const LENGTH: usize = 5 * PIECE_BYTES + 77;

fn stored(content: &[u8], moods: [Behavior; 2]) -> Cluster {
    let mut cluster = Cluster::new(2, 2);
    cluster.put(content);
    cluster.run();
    for (node, mood) in places(&cluster, content).into_iter().zip(moods) {
        cluster.node(node).mood = mood;
    }
    cluster.carried_bytes = 0;
    cluster
}

#[test]
fn only_the_pieces_of_a_range_travel() {
    let content = bytes(LENGTH, 1);
    for (range, pieces) in [(70_000..74_096, 1), (65_535..65_537, 2), (LENGTH - 9..LENGTH, 0)] {
        let mut cluster = stored(&content, [Behavior::Well, Behavior::Well]);
        let get = cluster.get_range(block_of(&content), LENGTH, range.clone());
        cluster.run();
        assert!(cluster.pieces[&get] == [(range.start as u64, content[range].to_vec())]);
        assert!(cluster.carried_bytes < pieces * PIECE_BYTES + 1_000, "{}", cluster.carried_bytes);
    }
}

#[test]
fn a_range_comes_right_past_wrong_silent_and_old_nodes() {
    use Behavior::{Damaged, Silent, Well};
    let content = bytes(LENGTH, 2);
    for moods in [[Damaged, Well], [Silent, Well]] {
        let mut cluster = stored(&content, moods.clone());
        let get = cluster.get_range(block_of(&content), LENGTH, 100_000..300_000);
        cluster.run();
        let has_proof = moods.iter().any(|mood| matches!(mood, Well));
        let wanted = if has_proof { &content[100_000..300_000] } else { &content };
        assert!(cluster.content(get) == wanted, "{moods:?}");
    }
}

#[test]
fn a_range_fails_if_no_node_proves_it_or_the_block_has_another_length() {
    let content = bytes(LENGTH, 3);
    let mut cluster = stored(&content, [Behavior::Damaged, Behavior::Damaged]);
    let get = cluster.get_range(block_of(&content), LENGTH, 0..9);
    cluster.run();
    assert!(matches!(cluster.fetched[&get], Err(TransferError::Unavailable { .. })));
    assert!(cluster.pieces.is_empty());

    let mut cluster = stored(&content, [Behavior::Well, Behavior::Well]);
    let get = cluster.get_range(block_of(&content), LENGTH + 1, 0..9);
    cluster.run();
    assert!(matches!(cluster.fetched[&get], Err(TransferError::NotAFile { .. })));
}
