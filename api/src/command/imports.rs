//! Carries out the imports of a command: its URLs, its image, its conda file and the files of its rows.

use client::Client;
use proto::ids::FileId;

use super::check::CheckedCommand;
use super::input::RowInput;
use crate::blocking::Cluster;
use crate::error::{Error, Result};
use crate::remote::{Import, Transfers, Watcher};

/// The imports that are done, each with its number of replicas.
#[derive(Debug, Default)]
pub(crate) struct Imported(Vec<(Import, u8, FileId)>);

impl CheckedCommand {
    /// Returns the import for which a UUID stands.
    pub(crate) fn import_of(&self, file: FileId) -> Option<&Import> {
        self.imports.wholes.iter().find(|it| it.0 == file).map(|it| &it.1)
    }

    /// Returns the input of rows for which a UUID stands.
    pub(crate) fn rows_of(&self, file: FileId) -> Option<&RowInput> {
        self.imports.of_rows.iter().find(|it| it.stand_in == file)
    }

    /// Returns true if only workers can tell what some inputs are.
    pub(crate) fn needs_workers(&self) -> bool {
        !self.imports.wholes.is_empty() || self.imports.of_rows.iter().any(RowInput::has_urls)
    }

    /// Stores the files that the rows name. `client` may be one that rehearses.
    pub(crate) fn store_rows(
        &mut self,
        cluster: &Cluster,
        client: &Client,
        watcher: &mut dyn Watcher,
    ) -> Result<()> {
        for input in std::mem::take(&mut self.imports.of_rows) {
            let stand_in = input.stand_in;
            let tree = input.store((cluster, client), &self.draft, watcher);
            let tree = tree.map_err(|it| it.spelled(self.front_end))?;
            self.draft.rename_files(|it| Some(if it == stand_in { tree } else { it }));
        }
        Ok(())
    }

    /// Carries out the imports, unless an earlier command has.
    pub(crate) fn import(
        &mut self,
        cluster: &Cluster,
        watcher: &mut dyn Watcher,
        Imported(done): &mut Imported,
    ) -> Result<()> {
        let replicas = self.draft.settings().replica_count;
        let priority = self.draft.settings().priority;
        let client = cluster.client().protecting();
        for (stand_in, import) in std::mem::take(&mut self.imports.wholes) {
            let file = match done.iter().find(|it| it.0 == import && it.1 == replicas) {
                Some(known) => known.2,
                None => {
                    let mut transfers = Transfers::new(cluster, &client, replicas, watcher);
                    transfers.priority = priority;
                    let imported = transfers.import(&import, None);
                    imported.map_err(|it| Error::from(it).spelled(self.front_end))?.file
                }
            };
            done.push((import, replicas, file));
            self.draft.rename_files(|it| Some(if it == stand_in { file } else { it }));
        }
        self.store_rows(cluster, &client, watcher)?;
        self.imports.protecting.get_or_insert(client.into());
        Ok(())
    }
}
