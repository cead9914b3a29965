//! `remuda down`: stops the hosts of a cluster, and deletes their folders.

use client::Code;
use node::stop::Stop;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::adoption;
use super::record::{EXTENSION, Files, Host, Record};
use super::requests::Request;
use super::settling::Admin;
use super::ssh::{Ssh, for_all};
use crate::flags::Down;

/// Stops a host. It touches only a folder of this cluster, and fails if the supervisor still runs.
/// The configurations name the cluster too, in case the file `cluster` is damaged.
const SCRIPT: &str = r#"
ours=
if grep -qs "$cluster" "$folder/cluster" "$folder"/*.toml; then ours=yes; fi
[ -n "$ours" ] || echo '@remuda absent'
if [ -n "$ours" ] && [ -x "$folder/remuda" ]; then echo "$request" | "$folder/remuda" host || exit; fi
if grep -qsF "$folder" "/proc/$(cat "$folder/lock" 2>/dev/null)/cmdline"; then
  echo "cannot stop the nodes in $folder: end process $(cat "$folder/lock") there" >&2
  exit 1
fi
if [ -n "$ours" ] && [ -n "$kept" ]; then
  for link in "$folder"/disk-*; do
    [ -L "$link" ] || continue
    disk=$(dirname "$(readlink "$link")")
    if grep -qs "$cluster" "$disk/cluster"; then rm -rf "$disk" || exit; else echo "@remuda unmounted $disk"; fi
  done
  rm -rf "$folder" || exit
fi
while [ -n "$kept" ] && [ "$folder" != "$kept" ] && { [ ! -e "$folder" ] || rmdir "$folder"; } 2>/dev/null; do
  folder=$(dirname "$folder")
done"#;

/// Runs `remuda down`.
pub fn run(flags: &Down) -> Result<(), Failure> {
    let files = Files::open(flags.cluster.as_deref())?;
    let may_adopt = files.key.exists() && !flags.hosts.is_empty();
    let mut record = files.read()?.or(may_adopt.then(Record::default)).ok_or_else(|| {
        Failure::usage(format!("`remuda up` has made no cluster {} from here", files.name)).hint(
            "name it with --cluster, or name the hosts of another admin; a local cluster stops \
             with: remuda dev stop",
        )
    })?;
    if flags.cluster.is_none() {
        files.refuse_other_variable(&record)?;
    }
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let ssh = Ssh::of(&record, stop);
    adoption::adopt(&files, &mut record, &ssh, &flags.hosts)?;
    if flags.hosts.is_empty() {
        record.refuse_partial()?;
        let nodes = Admin::connect(&files.key, &Stop::new()).map(|it| it.nodes_if_running());
        adoption::note_others(&record, &nodes.unwrap_or_default());
    }
    let named = flags.hosts.iter().map(|name| record.host(name).cloned());
    let named: Vec<Host> = named.collect::<Result<_, _>>()?;
    let hosts = if named.is_empty() { record.hosts.clone() } else { named };
    if flags.purge {
        let names = node::text::first_few(Vec::from_iter(hosts.iter().map(|it| it.name.clone())));
        output::note(
            Code::Progress,
            &format!("deleting the cluster {} with all its data, on {names}", files.name),
        );
    }
    let errors = end(&ssh, &files, &mut record, &hosts, flags.purge)?;
    let count = hosts.len() - errors.len();
    let what = if flags.purge { "purged" } else { "stopped" };
    output::print(&format!("{count} of {} hosts are {what}\n", hosts.len()))?;
    match errors.is_empty() {
        true => Ok(()),
        false if flags.purge => Err(Failure::failed(errors.join("\n")).hint(format!(
            "run the same command again later; if these hosts are gone for good, delete {} and {}",
            files.key.with_extension(EXTENSION).display(),
            files.key.display()
        ))),
        false => Err(Failure::failed(errors.join("\n")).hint("run the same command again later")),
    }
}

/// Stops hosts, and returns the errors. Purged hosts leave the record, and its files go with the last.
pub(super) fn end(
    ssh: &Ssh,
    files: &Files,
    record: &mut Record,
    hosts: &[Host],
    purge: bool,
) -> Result<Vec<String>, Failure> {
    let request = serde_json::to_string(&Request::Stop { purge }).context(|| "stop".into())?;
    let results = for_all(hosts, |host| {
        let variables = [
            ("folder", &*host.folder),
            ("cluster", &record.cluster),
            ("request", &request),
            ("kept", if purge { &host.kept } else { "" }),
        ];
        ssh.script(&host.name, &variables, SCRIPT)
    });
    let mut errors = Vec::new();
    for (host, result) in hosts.iter().zip(results) {
        match result {
            Ok(said) if purge => {
                let Host { name, folder, .. } = host;
                let absent = said.get("absent").map(|_| folder);
                if let Some(folder) = absent.or(said.get("unmounted")) {
                    output::note(
                        Code::Leftovers,
                        &format!(
                            "{name} has nothing of this cluster in {folder}; if a disk is not mounted \
                         there, its data stays"
                        ),
                    );
                }
                record.hosts.retain(|it| it.name != *name);
            }
            Ok(_) => {}
            Err(error) => errors.push(format!("{}: {error}", host.name)),
        }
    }
    if record.hosts.is_empty() { files.remove() } else { files.write(record) }?;
    Ok(errors)
}
