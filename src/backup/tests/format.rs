//! Backups as format 1 wrote them, which every later release must read. The constants must never be regenerated.

use backup_format::{
    FileChecksum, Manifest, ManifestBuilder, Provenance, RECORD_HEADER_BYTES, RecordHeader, TableEntry, WrittenBackup,
};
use model::{Code, Result};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The manifest in test/compat/backup-a80dabaa.tar.gz.
const MANIFEST: &str = concat!(
    r#"{"format":1,"id":"f0f82a9b-dd21-4672-a9e1-5c42482b0a5e","catalog":{"bytes":13115,"name":"catalog.bin","#,
    r#""sha256":"be15a984ebd1f53caa016af5188732aa83b6042c3df70ea3ee35571156f1b162"},"#,
    r#""tables":[{"digest":"38d3a58b3a76d1f1","rows":4,"name":"_pico_task_row","id":1026},"#,
    r#"{"digest":"1982321d31e11800","rows":1,"name":"a\/b ё","id":1029},{"digest":"7e823d363e46bd5a","rows":2,"#,
    r#""name":"countries","id":1024},{"digest":"7a9bec286d55d28a","rows":100,"name":"customers","id":1025},"#,
    r#"{"digest":"0000000000000000","rows":0,"name":"done","id":1030},{"digest":"735266de84102737","rows":100,"#,
    r#""name":"orders","id":1028},{"digest":"4db2ff563a5a2501","rows":1,"name":"typed","id":1027}],"#,
    r#""cluster_format":10,"cluster":"test","cluster_id":"39f3b7d2-1ad1-4153-8b2a-b1c14f783819","#,
    r#""release":"0.1.0","files":[{"bytes":3160,"tables":[1026,1025,1028,1029,1024,1027],"#,
    r#""name":"rows-000001.bin","sha256":"e6a7c7f3e03830e10e87eaace5294c6f8aef5b21de7a10cc85e58452c1f0b57f"}],"#,
    r#""taken_at":"2026-12-27T13:37:06Z"}"#,
    "\n",
);
const DIGEST_LINE: &str = "6b186a0a3ab5c0f7fadfff9bc812688404c31f09fba7554a58b5c2283bce73e5  manifest.json\n";

/// Two consecutive records of that backup.
const RECORDS: &[u8] = b"\
    \x00\x00\x04\x05\x00\x00\x00.\
    \x95\xcf\x00\x05\x9b\x1fr&\xf3@\xaa{\x22a\x22: [1]}\xc7\x03\x01\x02\x15\x0c\xd8\
    \x02\x0b^Y\x83\x93\xe0N\xfb\xad\x82\xbc\xf3\x10L\x9f\xb7\x01\
    \x00\x00\x04\x00\x00\x00\x00\x1e\
    \x92\xa2DE\xa7Germany\x92\xa2US\xadUnited States";
const RECORDS_SHA256: &str = "821076217cebb06da799ffef34cf3bf94f475572d28d9e99f5aba696e812b725";
const SECOND_RECORD_AT: usize = 54;

const MISMATCH: &str = "is damaged: manifest.json does not match manifest.sha256";
const WRONG_FIELD: &str = "is damaged: a field of manifest.json is missing or has the wrong type";

fn checksum_of(bytes: &[u8]) -> FileChecksum {
    FileChecksum { bytes: bytes.len() as u64, sha256: model::text::hex(&Sha256::digest(bytes)) }
}

fn stored_manifest() -> Manifest {
    Manifest::decode(MANIFEST.as_bytes(), DIGEST_LINE.as_bytes()).unwrap()
}

fn stored_fields() -> Value {
    serde_json::from_str(MANIFEST).unwrap()
}

fn decode_with_matching_digest(json: &[u8]) -> Result<Manifest> {
    Manifest::decode(json, checksum_of(json).sha256.as_bytes())
}

fn decode_edited(edit: impl FnOnce(&mut Value)) -> Result<Manifest> {
    let mut fields = stored_fields();
    edit(&mut fields);
    decode_with_matching_digest(fields.to_string().as_bytes())
}

/// Returns a copy of the bytes for each of their bits, with that bit inverted.
fn bit_flips(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len() * 8).map(|bit| {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    })
}

/// Splits a file into the tables and rows of its records, as the command does; None if one is cut off.
fn split_records(mut file: &[u8]) -> Option<Vec<(u32, &[u8])>> {
    let mut records = Vec::new();
    while !file.is_empty() {
        let header = RecordHeader::decode(&file[..file.len().min(RECORD_HEADER_BYTES)], file.len() as u64)?;
        let (record, rest) = file.split_at(header.record_bytes() as usize);
        records.push((header.table, &record[RECORD_HEADER_BYTES..]));
        file = rest;
    }
    Some(records)
}

/// The stored backup, with files of rows of these sizes.
fn written_with_files(sizes: &[u64]) -> WrittenBackup {
    let Manifest { id, cluster, taken_at, tables, catalog, files } = stored_manifest();
    let files = sizes.iter().map(|&bytes| FileChecksum { bytes, ..files[0].checksum.clone() }).collect();
    WrittenBackup { id, cluster, taken_at, tables, catalog: catalog.checksum, files }
}

fn stored_provenance() -> Provenance {
    serde_json::from_str(MANIFEST).unwrap()
}

#[test]
fn a_manifest_of_format_1_is_decoded() {
    let manifest = stored_manifest();
    assert_eq!(manifest.id, "f0f82a9b-dd21-4672-a9e1-5c42482b0a5e");
    assert_eq!((manifest.cluster.as_str(), manifest.taken_at.as_str()), ("test", "2026-12-27T13:37:06Z"));
    assert_eq!(manifest.tables.len(), 7);
    let table = TableEntry { id: 1029, name: "a/b ё".into(), rows: 1, digest: "1982321d31e11800".into() };
    assert_eq!(manifest.tables[1], table);
    assert_eq!((manifest.catalog.name.as_str(), manifest.catalog.checksum.bytes), ("catalog.bin", 13115));
    assert_eq!(manifest.catalog.checksum.sha256, "be15a984ebd1f53caa016af5188732aa83b6042c3df70ea3ee35571156f1b162");
    let [file] = &manifest.files[..] else { panic!("{:?}", manifest.files) };
    assert_eq!((file.name.as_str(), file.checksum.bytes), ("rows-000001.bin", 3160));
    assert_eq!(file.checksum.sha256, "e6a7c7f3e03830e10e87eaace5294c6f8aef5b21de7a10cc85e58452c1f0b57f");
    assert_eq!(file.tables, [1026, 1025, 1028, 1029, 1024, 1027]);
}

#[test]
fn the_same_records_give_the_manifest_of_format_1() {
    let tables = [1026, 1025, 1026, 1025, 1028, 1029, 1024, 1025, 1028, 1027];
    let sizes = [318, 491, 101, 167, 585, 46, 30, 324, 915, 103];
    let mut builder = ManifestBuilder::default();
    for (table, rows_bytes) in tables.into_iter().zip(sizes) {
        builder.add_record(RecordHeader { table, rows_bytes });
    }
    let encoded = builder.finish(written_with_files(&[3160])).unwrap().encode(&stored_provenance()).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&encoded.json).unwrap(), stored_fields());
    assert!(encoded.json.ends_with("}\n"));
    assert_eq!(encoded.digest_line, format!("{}  manifest.json\n", checksum_of(encoded.json.as_bytes()).sha256));
}

#[test]
fn a_backup_without_rows_has_no_files_of_rows() {
    let written = WrittenBackup { tables: Vec::new(), ..written_with_files(&[]) };
    let manifest = ManifestBuilder::default().finish(written).unwrap();
    let encoded = manifest.encode(&stored_provenance()).unwrap();
    assert!(encoded.json.contains(r#""files":[]"#));
    assert_eq!(Manifest::decode(encoded.json.as_bytes(), encoded.digest_line.as_bytes()), Ok(manifest));
}

#[test]
fn a_manifest_that_is_truncated_extended_or_changed_anywhere_is_refused() {
    let json = MANIFEST.as_bytes();
    let truncations = (0..json.len()).map(|end| json[..end].to_vec());
    for damaged in truncations.chain(bit_flips(json)).chain([[json, b"\n"].concat()]) {
        let error = Manifest::decode(&damaged, DIGEST_LINE.as_bytes()).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (Code::Corrupted, MISMATCH));
    }
}

#[test]
fn only_the_digits_of_the_digest_line_matter() {
    let (digits, rest) = DIGEST_LINE.as_bytes().split_at(64);
    let truncations = (0..digits.len()).map(|end| digits[..end].to_vec());
    for damaged in truncations.chain(bit_flips(digits)).chain([[digits, b"0"].concat()]) {
        assert_eq!(Manifest::decode(MANIFEST.as_bytes(), &damaged).unwrap_err().message, MISMATCH);
    }
    for end in 0..rest.len() {
        assert_eq!(Manifest::decode(MANIFEST.as_bytes(), &[digits, &rest[..end]].concat()), Ok(stored_manifest()));
    }
}

#[test]
fn a_matching_digest_does_not_excuse_invalid_json() {
    let truncations = (0..MANIFEST.trim_end().len()).map(|end| MANIFEST.as_bytes()[..end].to_vec());
    for json in truncations.chain([b"1".to_vec(), b"null".to_vec(), vec![b'['; 100_000]]) {
        assert_eq!(decode_with_matching_digest(&json).unwrap_err().message, MISMATCH);
    }
}

#[test]
fn a_newer_format_is_reported_whatever_its_fields_are() {
    let expected = "has format 2, and this release reads format 1; use the release that made it";
    for result in [decode_edited(|fields| fields["format"] = json!(2)), decode_with_matching_digest(br#"{"format":2}"#)]
    {
        let error = result.unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (Code::Unsupported, expected));
    }
    assert!(decode_with_matching_digest(b"{}").unwrap_err().message.starts_with("has format nil,"));
}

#[test]
fn a_missing_or_mistyped_field_is_damage() {
    let required: [(&str, &[&str]); 4] = [
        ("", &["id", "cluster", "taken_at", "tables", "catalog", "files"]),
        ("/tables/0", &["id", "name", "rows", "digest"]),
        ("/catalog", &["bytes", "sha256"]),
        ("/files/0", &["bytes", "sha256", "tables"]),
    ];
    for (object, names) in required {
        for &name in names {
            let edit = |change: &dyn Fn(&mut Value)| {
                decode_edited(|fields| change(fields.pointer_mut(object).unwrap())).unwrap_err().message
            };
            assert_eq!(edit(&|it| _ = it.as_object_mut().unwrap().remove(name)), WRONG_FIELD, "{object}/{name}");
            for wrong in [json!(null), json!(true), json!(-1), json!(["a"])] {
                assert_eq!(edit(&|it| it[name] = wrong.clone()), WRONG_FIELD, "{object}/{name} = {wrong}");
            }
        }
    }
}

#[test]
fn provenance_and_unknown_fields_are_ignored() {
    let edited = decode_edited(|fields| {
        fields.as_object_mut().unwrap().retain(|name, _| name != "release" && name != "cluster_id");
        fields["cluster_format"] = json!("unknown");
        fields["later"] = json!({"a": [1]});
        fields["tables"][0]["later"] = json!(1);
        fields["files"][0]["later"] = json!(1);
    });
    assert_eq!(edited, Ok(stored_manifest()));
}

#[test]
fn a_manifest_cannot_name_a_file_outside_its_folder() {
    let edited = decode_edited(|fields| {
        fields["catalog"]["name"] = json!("../catalog.bin");
        fields["files"][0]["name"] = json!("/rows.bin");
    });
    assert_eq!(edited, Ok(stored_manifest()));
}

#[test]
fn records_of_format_1_are_decoded_and_encoded() {
    let records = split_records(RECORDS).unwrap();
    let countries = b"\x92\xa2DE\xa7Germany\x92\xa2US\xadUnited States";
    assert_eq!(records, [(1029, &RECORDS[8..SECOND_RECORD_AT]), (1024, &countries[..])]);
    let (mut builder, mut file) = (ManifestBuilder::default(), Vec::new());
    for (table, rows) in records {
        file.extend(builder.add_record(RecordHeader { table, rows_bytes: rows.len() as u32 }).header);
        file.extend(rows);
    }
    assert_eq!(file, RECORDS);
}

#[test]
fn a_header_holds_any_unsigned_numbers() {
    let header = RecordHeader { table: 0x8102_0304, rows_bytes: u32::MAX };
    assert_eq!(header.encode(), [0x81, 2, 3, 4, 0xff, 0xff, 0xff, 0xff]);
    assert_eq!(RecordHeader::decode(&header.encode(), (1 << 32) + 7), Some(header));
    assert_eq!(RecordHeader::decode(&header.encode(), (1 << 32) + 6), None);
    assert_eq!(split_records(&[0, 0, 0, 1, 0, 0, 0, 0]), Some(vec![(1, &[][..])]));
}

#[test]
fn a_file_of_rows_that_is_truncated_anywhere_is_reported() {
    let expected = FileChecksum { bytes: 92, sha256: RECORDS_SHA256.into() };
    assert_eq!(expected.describe_damage(&checksum_of(RECORDS)), None);
    for end in 0..RECORDS.len() {
        let damage = expected.describe_damage(&checksum_of(&RECORDS[..end]));
        assert_eq!(damage, Some(format!("is truncated: it has {end} of 92 bytes")));
        assert_eq!(split_records(&RECORDS[..end]).is_some(), end == 0 || end == SECOND_RECORD_AT, "{end}");
    }
}

#[test]
fn a_file_of_rows_that_is_extended_or_changed_anywhere_is_reported() {
    let expected = FileChecksum { bytes: 92, sha256: RECORDS_SHA256.into() };
    for damaged in bit_flips(RECORDS).chain([[RECORDS, b"\0"].concat()]) {
        assert_eq!(expected.describe_damage(&checksum_of(&damaged)).unwrap(), "does not match its SHA-256 digest");
        // A file can also change after its check. No header may then point beyond its end, which would panic here.
        assert_ne!(split_records(&damaged), split_records(RECORDS));
    }
}

#[test]
fn a_file_ends_with_the_record_that_reaches_32_mib() {
    let mut builder = ManifestBuilder::default();
    let mut add = |table, rows_bytes| {
        let placement = builder.add_record(RecordHeader { table, rows_bytes });
        (placement.file_name, placement.fills_file)
    };
    assert_eq!(add(7, (32 << 20) - 17), ("rows-000001.bin".into(), false));
    assert_eq!(add(5, 1), ("rows-000001.bin".into(), true));
    assert_eq!(add(5, (32 << 20) - 9), ("rows-000002.bin".into(), false));
    assert_eq!(add(5, 93), ("rows-000002.bin".into(), true));
    assert_eq!(add(7, 2), ("rows-000003.bin".into(), false));
    let manifest = builder.finish(written_with_files(&[32 << 20, (32 << 20) + 100, 10])).unwrap();
    let files: Vec<_> = manifest.files.iter().map(|file| (file.name.as_str(), &file.tables[..])).collect();
    assert_eq!(files, [("rows-000001.bin", &[7, 5][..]), ("rows-000002.bin", &[5]), ("rows-000003.bin", &[7])]);
}

#[test]
fn files_that_differ_from_their_records_get_no_manifest() {
    for sizes in [&[][..], &[9], &[10, 10]] {
        let mut builder = ManifestBuilder::default();
        builder.add_record(RecordHeader { table: 1, rows_bytes: 2 });
        assert_eq!(builder.finish(written_with_files(sizes)).unwrap_err().code, Code::Internal);
    }
}
