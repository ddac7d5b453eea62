//! The manifest of a backup: JSON that lists its tables and files, protected by a SHA-256 digest in a second file.
//!
//! Decoding checks the digest, then the format, then the fields. So damage is not mistaken for a newer format, and a
//! newer format, whose fields may differ, is not mistaken for damage. Unknown fields are ignored.

use crate::{CATALOG_FILE, FORMAT, MANIFEST_DIGEST_FILE, MANIFEST_FILE, rows_file_name};
use model::{Code, Error, Result, TableId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

/// The fields of a manifest that a check or a restore needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Identifies the backup, so that an interrupted restore continues only with the same one.
    pub id: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The time of the snapshot in UTC, such as `2026-12-27T13:37:06Z`.
    pub taken_at: String,
    pub tables: Vec<TableEntry>,
    pub catalog: CatalogEntry,
    /// In the order of their numbers.
    pub files: Vec<RowsFileEntry>,
}

/// The fields of a manifest that tell an operator where the backup comes from. Decoding does not read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    pub cluster_id: String,
    /// The format of the cluster's catalog.
    pub cluster_format: u8,
    /// The version of the command that wrote the backup.
    pub release: String,
}

/// A table of the backup, with the count and the digest that its restored rows must have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableEntry {
    pub id: TableId,
    pub name: String,
    pub rows: u64,
    /// The sum of the hashes of the rows, as 16 hexadecimal digits.
    pub digest: String,
}

/// The file with the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogEntry {
    #[serde(skip_deserializing)]
    pub name: String,
    #[serde(flatten)]
    pub checksum: FileChecksum,
}

/// A file of rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsFileEntry {
    #[serde(skip_deserializing)]
    pub name: String,
    #[serde(flatten)]
    pub checksum: FileChecksum,
    /// The tables that have records in the file. The restore of one table skips the other files.
    pub tables: Vec<TableId>,
}

/// The size and the digest of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChecksum {
    pub bytes: u64,
    /// In lower-case hexadecimal digits.
    pub sha256: String,
}

/// The contents of the manifest's two files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EncodedManifest {
    pub json: String,
    /// A line as `sha256sum` writes it.
    pub digest_line: String,
}

#[derive(Serialize)]
struct StoredManifest<'a> {
    format: u32,
    #[serde(flatten)]
    provenance: &'a Provenance,
    #[serde(flatten)]
    manifest: &'a Manifest,
}

impl Manifest {
    pub fn encode(&self, provenance: &Provenance) -> Result<EncodedManifest> {
        let stored = StoredManifest { format: FORMAT, provenance, manifest: self };
        let mut json = serde_json::to_string(&stored).map_err(|error| Error::internal(error.to_string()))?;
        json.push('\n');
        Ok(EncodedManifest { digest_line: format!("{}  {MANIFEST_FILE}\n", sha256_hex(json.as_bytes())), json })
    }

    /// Decodes the contents of the manifest's two files.
    ///
    /// Errors: `Corrupted`; `Unsupported` for another format. Their messages continue "the backup in FOLDER".
    pub fn decode(json: &[u8], digest_line: &[u8]) -> Result<Manifest> {
        let fields = parse_if_intact(json, digest_line)
            .ok_or_else(|| damaged_error(&format!("{MANIFEST_FILE} does not match {MANIFEST_DIGEST_FILE}")))?;
        check_format(&fields["format"])?;
        let mut manifest = Manifest::deserialize(fields)
            .map_err(|_| damaged_error(&format!("a field of {MANIFEST_FILE} is missing or has the wrong type")))?;
        // The names follow from the format, so a manifest cannot name a file outside its folder.
        manifest.catalog.name = CATALOG_FILE.to_owned();
        for (at, file) in manifest.files.iter_mut().enumerate() {
            file.name = rows_file_name(at + 1);
        }
        Ok(manifest)
    }
}

impl FileChecksum {
    /// Returns how a file differs from this checksum, in words that follow the file's name; None if it is intact.
    pub fn describe_damage(&self, found: &FileChecksum) -> Option<String> {
        if found.bytes < self.bytes {
            return Some(format!("is truncated: it has {} of {} bytes", found.bytes, self.bytes));
        }
        (found.sha256 != self.sha256).then(|| "does not match its SHA-256 digest".to_owned())
    }
}

fn parse_if_intact(json: &[u8], digest_line: &[u8]) -> Option<Value> {
    let digest = digest_line.split(|byte| !byte.is_ascii_hexdigit()).next()?;
    if digest != sha256_hex(json).as_bytes() {
        return None;
    }
    serde_json::from_slice::<Value>(json).ok().filter(|value| value.is_object() || value.is_array())
}

fn check_format(format: &Value) -> Result<()> {
    if format.as_f64() == Some(f64::from(FORMAT)) {
        return Ok(());
    }
    let found = match format {
        Value::Null => "nil".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let message = format!("has format {found}, and this release reads format {FORMAT}; use the release that made it");
    Err(Error::new(Code::Unsupported, message))
}

fn damaged_error(reason: &str) -> Error {
    Error::new(Code::Corrupted, format!("is damaged: {reason}"))
}

fn sha256_hex(bytes: &[u8]) -> String {
    model::text::hex(&Sha256::digest(bytes))
}
