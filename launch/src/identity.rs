//! Reads the identity of a data folder, which a running daemon may have open.
//!
//! Only `node::data_folder` writes the identity. An unreadable file counts as missing.

use std::path::Path;

use proto::ids::{ClusterId, Incarnation, NodeId};

/// The identity stored in a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FolderIdentity {
    pub node: NodeId,
    /// The node's cluster, or `None` before it has joined one.
    pub cluster: Option<ClusterId>,
    /// The number of times that the node was started.
    pub incarnation: Incarnation,
}

/// Reads the identity of a data folder. Returns `None` if the folder is missing or still being
/// created.
pub fn identity_of(folder: &Path) -> Option<FolderIdentity> {
    let text = std::fs::read_to_string(folder.join("identity")).ok()?;
    let table: toml::Table = text.parse().ok()?;
    let text = |key: &str| table.get(key)?.as_str();
    Some(FolderIdentity {
        node: text("node")?.parse().ok()?,
        cluster: text("cluster").and_then(|cluster| cluster.parse().ok()),
        incarnation: Incarnation(u64::try_from(table.get("incarnation")?.as_integer()?).ok()?),
    })
}

#[cfg(test)]
mod tests {
    use node::data_folder::DataFolder;
    use proto::status::Role;

    use super::*;

    #[test]
    fn the_identity_of_an_open_folder_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(identity_of(folder.path()), None);
        let open = DataFolder::open(folder.path(), Role::Worker, Some(ClusterId(7))).unwrap();
        let expected = FolderIdentity {
            node: open.node(),
            cluster: Some(ClusterId(7)),
            incarnation: Incarnation(1),
        };
        assert_eq!(identity_of(folder.path()), Some(expected));
    }
}
