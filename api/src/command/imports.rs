//! Carries out the imports of a command: its URLs, its image and its conda file.

use proto::ids::FileId;

use super::check::CheckedCommand;
use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::remote::{Import, Transfers, Watcher};

/// The imports that are done, each with its number of replicas.
#[derive(Debug, Default)]
pub(crate) struct Imported(Vec<(Import, u8, FileId)>);

impl CheckedCommand {
    /// Returns the import for which a UUID stands.
    pub(crate) fn import_of(&self, file: FileId) -> Option<&Import> {
        self.imports.0.iter().find(|it| it.0 == file).map(|it| &it.1)
    }

    /// Carries out the imports, unless an earlier command has.
    pub(crate) fn import(
        &mut self,
        cluster: &Cluster,
        watcher: &mut dyn Watcher,
        Imported(done): &mut Imported,
    ) -> Result<()> {
        let (replicas, priority) =
            (self.draft.settings().replica_count, self.draft.settings().priority);
        for (stand_in, import) in std::mem::take(&mut self.imports.0) {
            let file = match done.iter().find(|it| it.0 == import && it.1 == replicas) {
                Some(known) => known.2,
                None => {
                    let mut transfers = Transfers::new(cluster, replicas, watcher);
                    transfers.priority = priority;
                    let imported = transfers.import(&import, None);
                    imported.map_err(|it| Error::from(it).spelled(self.front_end))?.file
                }
            };
            done.push((import, replicas, file));
            self.draft.rename_files(|it| Some(if it == stand_in { file } else { it }));
        }
        Ok(())
    }
}
