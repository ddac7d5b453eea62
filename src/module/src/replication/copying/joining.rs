//! The joining instance's side: fetches the files of the copy, and writes its own UUID into the headers that name an
//! instance.

use super::{BEGIN_RPC, READ_RPC, check_name};
use crate::host::{Deadline, clock, failpoint};
use crate::local::folder::DataFolder;
use crate::net::{CallError, InstancePeer, Pool, Priority};
use crate::node::identity;
use boot::{Address, Config, Identity};
use model::msgpack::{Reader, write_array_len, write_bool, write_str, write_uint};
use model::{Code, Error, Result};
use std::time::Duration;

/// How long the master may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(35);
/// Files whose header must name this instance. Vinyl's run files also name one, but Tarantool ignores it.
const EXTENSIONS_WITH_UUID: [&str; 2] = [".snap", ".vylog"];
/// The header line that names the instance; an empty line ends the header.
const UUID_LINE: &[u8] = b"\nInstance: ";
const END_OF_HEADER: &[u8] = b"\n\n";

/// Fetches the data of the master at `donor` into an empty folder, as the storage of the instance `placed`.
///
/// Errors: `NoMaster`, `Unreachable` and others after which another master may be tried; `Storage`.
pub fn copy(config: &Config, folder: &DataFolder, placed: &Identity, donor: &Address) -> Result<()> {
    failpoint::reach("copy.begins");
    let began_s = clock::now_s();
    let member =
        placed.member().ok_or_else(|| Error::internal("an instance that has not joined tried to copy data"))?;
    let pool = identity::pool(config, member)?;
    let fetched = fetch(&pool, folder, &placed.instance_uuid, donor);
    pool.close();
    let size = fetched?;
    log::info!("copying: {size} bytes came from {donor} in {:.3} s", clock::now_s() - began_s);
    failpoint::reach("copy.kept");
    Ok(())
}

/// Fetches the files, and returns the number of bytes.
fn fetch(pool: &Pool, folder: &DataFolder, uuid: &str, donor: &Address) -> Result<u64> {
    // All parts have to come from one instance, even if the connection is made again.
    let peer = pool.peer(&donor.to_string())?;
    let source = peer.identify(Deadline::after(CALL_TIMEOUT)).map_err(CallError::for_read)?;
    let peer = &peer.expecting(&source.unwrap_or_default());
    let mut size = 0;
    for file in begin(peer, uuid, donor)? {
        fetch_file(peer, folder, uuid, donor, &file)?;
        size += file.size;
    }
    Ok(size)
}

/// A file that the master serves.
struct RemoteFile {
    name: String,
    size: u64,
}

fn begin(peer: &InstancePeer, uuid: &str, donor: &Address) -> Result<Vec<RemoteFile>> {
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_str(&mut args, uuid);
    write_bool(&mut args, true);
    let answer = call_master(peer, BEGIN_RPC, &args)?;
    let mut reader = Reader::new(&answer);
    let has_list = reader.array_len()? > 2;
    let snapshot = RemoteFile { name: reader.str()?.to_owned(), size: reader.uint()? };
    let count = if has_list { reader.array_len()? } else { 0 };
    if !has_list {
        log::warn!(
            "copying: the master at {donor} runs an older version, which does not copy vinyl tables: \
             if there are any, upgrade it before this instance"
        );
    }
    let mut files = vec![snapshot];
    for _ in 0..count {
        reader.array_len()?;
        files.push(RemoteFile { name: reader.str()?.to_owned(), size: reader.uint()? });
    }
    files.iter().try_for_each(|file| check_name(&file.name))?;
    Ok(files)
}

fn fetch_file(peer: &InstancePeer, folder: &DataFolder, uuid: &str, donor: &Address, from: &RemoteFile) -> Result<()> {
    let RemoteFile { name, size } = from;
    let is_owned = EXTENSIONS_WITH_UUID.iter().any(|ending| name.ends_with(ending));
    let mut file = folder.create_incoming(name)?;
    let (mut offset, mut args) = (0, Vec::new());
    while offset < *size {
        args.clear();
        write_array_len(&mut args, 2);
        write_str(&mut args, name);
        write_uint(&mut args, offset);
        let answer = call_master(peer, READ_RPC, &args)?;
        let part = Reader::new(&answer).bin()?.to_vec();
        if part.is_empty() {
            return Err(Error::new(
                Code::Storage,
                format!("the file {name} of {donor} ends at {offset} of {size} bytes"),
            ));
        }
        match offset {
            0 if is_owned => file.write(&replace_uuid(uuid, &part)?)?,
            _ => file.write(&part)?,
        }
        offset += part.len() as u64;
        failpoint::reach("copy.written");
    }
    file.commit()
}

fn call_master(peer: &InstancePeer, endpoint: &str, args: &[u8]) -> Result<Vec<u8>> {
    peer.call(endpoint, args, Priority::Normal, Deadline::after(CALL_TIMEOUT)).map_err(CallError::for_read)
}

/// Returns the first part of a file with the UUID in its header replaced.
fn replace_uuid(uuid: &str, part: &[u8]) -> Result<Vec<u8>> {
    let find = |what: &[u8], from: usize| Some(from + part.get(from..)?.windows(what.len()).position(|at| at == what)?);
    let bad_header = || Error::new(Code::Corrupted, "the header of a copied file has an unknown format");
    let owner = find(UUID_LINE, 0).ok_or_else(bad_header)? + UUID_LINE.len();
    let end = find(b"\n", owner).ok_or_else(bad_header)?;
    if find(END_OF_HEADER, 0).is_none_or(|head| head < end) {
        return Err(bad_header());
    }
    Ok([&part[..owner], uuid.as_bytes(), &part[end..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "SNAP\n0.13\nVersion: 2.6.0\nInstance: aaaa\nVClock: {1: 2}\n\nrows\nInstance: b";

    #[test]
    fn the_instance_uuid_is_replaced_only_in_the_file_header() {
        let owned = replace_uuid("cc", HEAD.as_bytes()).unwrap();
        assert_eq!(owned, HEAD.replacen("aaaa", "cc", 1).into_bytes());
        assert_eq!(replace_uuid("cc", b"SNAP\n0.13\n\nrows\nInstance: b\n").unwrap_err().code, Code::Corrupted);
        assert_eq!(replace_uuid("cc", b"").unwrap_err().code, Code::Corrupted);
    }
}
