//! Fuzzes the manifest of a backup, and the header of a record.

use backup_format::{Manifest, Provenance, RECORD_HEADER_BYTES, RecordHeader};
use serde_json::json;
use sha2::{Digest, Sha256};

pub fn run(data: &[u8]) {
    if let Some(bytes) = data.first_chunk::<RECORD_HEADER_BYTES>()
        && let Some(header) = RecordHeader::decode(bytes, data.len() as u64)
    {
        assert!(header.record_bytes() <= data.len() as u64);
        assert_eq!(header.encode(), *bytes);
    }
    // Without a matching digest no input would reach the parser.
    let digest = model::text::hex(&Sha256::digest(data));
    if let Ok(manifest) = Manifest::decode(data, digest.as_bytes()) {
        let provenance = Provenance { cluster_id: "c".into(), cluster_format: 10, release: "1".into() };
        let encoded = manifest.encode(&provenance).expect("a manifest can be written");
        assert_eq!(Manifest::decode(encoded.json.as_bytes(), encoded.digest_line.as_bytes()), Ok(manifest));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let manifest = json!({
        "format": 1, "id": "b", "cluster": "c", "taken_at": "2027-01-31T08:00:00Z",
        "tables": [{"id": 1024, "name": "t", "rows": 1, "digest": "00000000000000ff"}],
        "catalog": {"name": "catalog.bin", "bytes": 5, "sha256": "ab"},
        "files": [{"name": "rows-000001.bin", "bytes": 10, "sha256": "cd", "tables": [1024]}],
    });
    vec![manifest.to_string().into_bytes(), vec![0, 0, 4, 0, 0, 0, 0, 2, 0x91, 1]]
}
