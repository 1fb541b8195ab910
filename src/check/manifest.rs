//! The manifest `backup.json`, which lists the files of a backup with their sizes and checksums. It is
//! written last, so an interrupted backup has none.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::path_text;
use crate::types::{UnixMillis, text};

pub(super) const MANIFEST: &str = "backup.json";
/// The version of the manifest's format. A higher one is refused.
const FORMAT: u64 = 1;

/// What a file of a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Aof,
    /// The node table, which also holds policies, pauses, schedules, bindings and users.
    Nodes,
    Acl,
    /// The name of a cluster that was itself restored as a separate one.
    ClusterName,
}

const ROLES: [(Role, &str); 4] =
    [(Role::Aof, "aof"), (Role::Nodes, "nodes"), (Role::Acl, "acl"), (Role::ClusterName, "cluster-name")];

/// One file of a backup.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) role: Role,
    pub(super) name: String,
    bytes: u64,
    sha256: String,
}

impl Entry {
    /// Reads a file in `dir` to compute its size and checksum.
    pub(super) fn of(dir: &Path, role: Role, name: &str) -> io::Result<Entry> {
        let (mut file, mut buffer) = (File::open(dir.join(name))?, vec![0; 1 << 20]);
        let (mut hash, mut bytes) = (Sha256::new(), 0);
        while let len @ 1.. = file.read(&mut buffer)? {
            hash.update(&buffer[..len]);
            bytes += len as u64;
        }
        let sha256 = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Entry { role, name: name.to_owned(), bytes, sha256 })
    }

    /// Checks that the file in `dir` has not changed since the backup was made.
    pub(super) fn check(&self, dir: &Path) -> Result<(), String> {
        match Entry::of(dir, self.role, &self.name) {
            Ok(found) if found == *self => Ok(()),
            Ok(found) if found.bytes != self.bytes => {
                Err(format!("has {} bytes instead of {}", found.bytes, self.bytes))
            }
            Ok(_) => Err("has another checksum".to_owned()),
            Err(error) => Err(format!("cannot be read: {error}")),
        }
        .map_err(|why| format!("{} {why}", path_text(&dir.join(&self.name))))
    }

    fn parse(value: &Value) -> Option<Entry> {
        let (role, _) = ROLES.into_iter().find(|(_, name)| value["role"] == *name)?;
        let (name, sha256) = (file_name(&value["name"])?, value["sha256"].as_str()?.to_owned());
        Some(Entry { role, name, bytes: value["bytes"].as_u64()?, sha256 })
    }
}

/// The contents of a backup of one node.
#[derive(Debug)]
pub(super) struct Manifest {
    pub(super) created: UnixMillis,
    /// The node's `appendfilename`.
    pub(super) aof_name: String,
    pub(super) files: Vec<Entry>,
}

impl Manifest {
    /// The name of the first file with this role.
    pub(super) fn file(&self, role: Role) -> Option<&str> {
        self.files.iter().find(|entry| entry.role == role).map(|entry| entry.name.as_str())
    }

    /// Creates the manifest in `dir`, and makes the file and its name durable.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut file = File::create_new(dir.join(MANIFEST))?;
        file.write_all(self.text().as_bytes())?;
        file.sync_all()?;
        crate::disk::sync_directory(&File::open(dir)?)
    }

    /// Formats the manifest as JSON.
    pub(super) fn text(&self) -> String {
        let entry = |entry: &Entry| {
            let role = ROLES.iter().find(|(role, _)| *role == entry.role).map(|(_, name)| name);
            json!({"role": role, "name": entry.name, "bytes": entry.bytes, "sha256": entry.sha256})
        };
        let files: Vec<Value> = self.files.iter().map(entry).collect();
        let manifest = json!({"format": FORMAT, "created_ms": self.created.0, "appendfilename": self.aof_name, "files": files});
        format!("{manifest:#}\n")
    }

    /// Accepts the current state of a file of the AOF in `dir`, which may be new or missing.
    pub(super) fn accept(&mut self, dir: &Path, name: &str) -> io::Result<()> {
        self.files.retain(|entry| entry.name != name);
        if dir.join(name).exists() {
            self.files.push(Entry::of(dir, Role::Aof, name)?);
        }
        Ok(())
    }

    pub(super) fn read(dir: &Path) -> Result<Manifest, String> {
        let path = dir.join(MANIFEST);
        let text = std::fs::read(&path).and_then(|bytes| Ok(text::decode(&bytes)?)).map_err(|error| {
            format!("{}: {error}; this is no backup, an unfinished one, or one of an older version, whose files are copied by hand", path_text(&path))
        })?;
        let value: Value =
            serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", path_text(&path)))?;
        if value["format"].as_u64().is_some_and(|format| format > FORMAT) {
            return Err(format!(
                "{} is of a later version; use the disque-check-aof of that version",
                path_text(&path)
            ));
        }
        Manifest::parse(&value).ok_or_else(|| format!("{} is damaged", path_text(&path)))
    }

    fn parse(value: &Value) -> Option<Manifest> {
        let files = value["files"].as_array()?.iter().map(Entry::parse).collect::<Option<_>>()?;
        Some(Manifest {
            created: UnixMillis(value["created_ms"].as_u64()?),
            aof_name: file_name(&value["appendfilename"])?,
            files,
        })
    }
}

/// Accepts only a name without a directory, which prevents path traversal out of the restore's target.
fn file_name(value: &Value) -> Option<String> {
    value
        .as_str()
        .filter(|name| Path::new(name).file_name().is_some_and(|file| file == *name))
        .map(str::to_owned)
}
