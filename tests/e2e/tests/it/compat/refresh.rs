//! Updates the parts of a frozen edge's files that tie them to the time and the boot of their recording.
//!
//! No setting makes an edge accept those files years later. Only timestamps, the boot id and checksums change.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base::WallMs;
use mesh::pki::{self, IssuedCertificate};
use runtime::Host;
use tests::mesh::{rewrite, text};
use wire::codec;
use wire::responses::{BucketRecord, StoreRecord};

/// Certifies the frozen key, to which the edge's credentials are sealed, with the CA of the mesh in `root`.
pub(super) fn certificate(root: &Path) {
    let authority = IssuedCertificate {
        certificate: text(&root.join("pki/ca.pem")),
        key: text(&root.join("pki/ca.key")),
    };
    let key = pki::public_key(&text(&root.join("credentials/edge-eu/node.key"))).unwrap();
    let identity = "portolan://local/edge/eu/edge-eu".parse().unwrap();
    let now = Host::real().wall();
    let certificate = pki::certify(&authority, &identity, &key, now, now.plus(Duration::from_secs(86_400)));
    rewrite(&root.join("credentials/edge-eu/node.pem"), &certificate.unwrap());
}

/// Makes each stored response `by_ms` younger.
pub(super) async fn responses(dir: &Path, by_ms: u64) {
    for (path, file) in take_files(dir).await {
        let mut record: StoreRecord = codec::decode_state(&file[4..]).unwrap();
        assert_eq!(record_file(&record), file);
        record.created = WallMs::from_millis(record.created.as_millis() + by_ms);
        write(&path, record_file(&record)).await;
    }
}

/// Makes each entry of the content log, and each segment `TENANT.START.END.jsonl`, `by_ms` younger.
pub(super) async fn content_log(dir: &Path, by_ms: u64) {
    let later = |millis: &str| millis.parse::<u64>().unwrap() + by_ms;
    for (path, file) in take_files(dir).await {
        let mut lines = Vec::new();
        for line in String::from_utf8(file).unwrap().lines() {
            let (before, rest) = line.split_once("\"at\":").unwrap();
            let (at, after) = rest.split_once(',').unwrap();
            lines.extend(format!("{before}\"at\":{},{after}\n", later(at)).bytes());
        }
        let name: Vec<&str> = path.file_name().unwrap().to_str().unwrap().split('.').collect();
        let name = format!("{}.{:015}.{:015}.jsonl", name[0], later(name[1]), later(name[2]));
        write(&dir.join(name), lines).await;
    }
}

/// Makes each file and batch on an edge's disk `by_ms` younger.
pub(super) async fn files(dir: &Path, by_ms: u64) {
    for (path, file) in take_files(dir).await {
        let is_entry = path.extension().is_some_and(|extension| extension == "json");
        write(&path, if is_entry { stored_entry(&file, by_ms) } else { file }).await;
    }
}

/// Makes the object of a bucket at `MESH/REGION/KIND/…` `by_ms` younger.
pub(super) fn bucket_object(key: &str, object: Vec<u8>, by_ms: u64) -> Vec<u8> {
    match key.split('/').nth(2).unwrap() {
        "objects" => stored_entry(&object, by_ms),
        "responses" | "ids" => {
            // From level 4 on, a checksum comes first.
            let is_checked = with_checksum(&object[4..]) == object;
            let encoded = if is_checked { &object[4..] } else { &object };
            let mut decoded: BucketRecord = codec::decode_state(encoded).unwrap();
            assert_eq!(codec::encode_state(&decoded).unwrap(), encoded);
            if let BucketRecord::Record { used, .. } = &mut decoded {
                *used = used.plus(Duration::from_millis(by_ms));
            }
            let encoded = codec::encode_state(&decoded).unwrap();
            if is_checked { with_checksum(&encoded) } else { encoded }
        }
        _timeless => object,
    }
}

/// Gives the intent log the current boot id.
pub(super) async fn intent_log(dir: &Path) {
    let boot_id = Host::real().disk().boot_id().await.unwrap();
    for (path, mut file) in take_files(dir).await {
        // A header of 16 bytes, then the checkpoint's length and checksum. The checkpoint starts with the id's length.
        let length = usize::try_from(u32::from_le_bytes(file[16..20].try_into().unwrap())).unwrap();
        assert_eq!(usize::from(file[24]), boot_id.len());
        file[25..25 + boot_id.len()].copy_from_slice(boot_id.as_bytes());
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&file[..16]), &file[24..24 + length]);
        file[20..24].copy_from_slice(&checksum.to_le_bytes());
        write(&path, file).await;
    }
}

/// The metadata of a file or batch begins with a line of JSON, whose times are in seconds.
fn stored_entry(entry: &[u8], by_ms: u64) -> Vec<u8> {
    let (line, rest) = entry.split_at(memchr::memchr(b'\n', entry).unwrap_or(entry.len()));
    let json: serde_json::Value = serde_json::from_slice(line).unwrap();
    // The text is edited, because a `Value` would round the 128-bit ids of a batch's open requests.
    let mut text = str::from_utf8(line).unwrap().to_owned();
    for name in ["created_at", "kept_until"] {
        let time = json[name].as_u64().unwrap();
        let [old, new] = [time, time + by_ms / 1_000].map(|time| format!("\"{name}\":{time}"));
        assert!(text.contains(&old), "{text}");
        text = text.replacen(&old, &new, 1);
    }
    let entry = [text.as_bytes(), rest].concat();
    if json.get("crc32c").is_none() {
        return entry;
    }
    // From level 4 on, the first member is a checksum of all that follows it.
    let checked = &entry[memchr::memchr(b',', &entry).unwrap() + 1..];
    [format!("{{\"crc32c\":{},", crc32c::crc32c(checked)).as_bytes(), checked].concat()
}

fn record_file(record: &StoreRecord) -> Vec<u8> {
    with_checksum(&codec::encode_state(record).unwrap())
}

fn with_checksum(encoded: &[u8]) -> Vec<u8> {
    [crc32c::crc32c(encoded).to_le_bytes().as_slice(), encoded].concat()
}

/// Reads and removes the files of a directory.
async fn take_files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let host = Host::real();
    let mut files = Vec::new();
    for name in host.disk().list(dir).await.unwrap() {
        let path = dir.join(name);
        let file = host.disk().read(&path).await.unwrap();
        host.disk().remove(&path).await.unwrap();
        files.push((path, file.to_vec()));
    }
    files
}

async fn write(path: &Path, file: Vec<u8>) {
    runtime::write_atomic(Host::real().disk().as_ref(), path, file.into()).await.unwrap();
}
