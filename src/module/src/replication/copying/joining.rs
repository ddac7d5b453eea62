//! The joining instance's side: fetches the files of the copy, and writes its own UUID into the headers that name an
//! instance.

use super::{COPY_BEGIN_RPC, READ_FILE_PART_RPC};
use crate::host::{Deadline, clock, failpoint};
use crate::local::folder::DataFolder;
use crate::local::headroom;
use crate::net::{CallError, InstancePeer, Pool, Priority};
use crate::node::identity;
use boot::storage_files::{check_name, names_instance_in_header, replace_uuid};
use boot::{Address, Config, Identity};
use model::msgpack::{Reader, write_array_len, write_bool, write_str, write_uint};
use model::{Code, Error, Result};
use std::time::Duration;

/// How long the master may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(35);

/// Fetches the data of the master at `donor` into an empty folder, as the storage of the instance `placed`.
///
/// Errors: `NoMaster`, `Unreachable` and others after which another master may be tried; `Storage`.
pub fn copy(config: &Config, folder: &DataFolder, placed: &Identity, donor: &Address) -> Result<()> {
    failpoint::trigger("copy.begins");
    let began_s = clock::now_s();
    let member =
        placed.member().ok_or_else(|| Error::internal("an instance that has not joined tried to copy data"))?;
    let pool = identity::new_connection_pool(config, member)?;
    let fetched = fetch(config, &pool, folder, &placed.instance_uuid, donor);
    pool.close();
    let size = fetched?;
    log::info!("copying: {size} bytes came from {donor} in {:.3} s", clock::now_s() - began_s);
    failpoint::trigger("copy.kept");
    Ok(())
}

/// Fetches the files, and returns the number of bytes.
fn fetch(config: &Config, pool: &Pool, folder: &DataFolder, uuid: &str, donor: &Address) -> Result<u64> {
    // All parts have to come from one instance, even if the connection is made again.
    let peer = pool.peer(&donor.to_string())?;
    let source = peer.instance_uuid(Deadline::after(CALL_TIMEOUT)).map_err(CallError::into_read_error)?;
    let peer = &peer.with_expected_uuid(&source.unwrap_or_default());
    let mut size = 0;
    for file in begin(config, peer, folder, uuid, donor)? {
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

/// Returns the files to fetch, and gives the folder the headroom that they may need.
fn begin(
    config: &Config,
    peer: &InstancePeer,
    folder: &DataFolder,
    uuid: &str,
    donor: &Address,
) -> Result<Vec<RemoteFile>> {
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_str(&mut args, uuid);
    write_bool(&mut args, true);
    let answer = call_master(peer, COPY_BEGIN_RPC, &args)?;
    let mut reader = Reader::new(&answer);
    let fields = reader.array_len()?;
    let has_list = fields > 2;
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
    if fields > 4 {
        headroom::inherit(folder.path(), config.memtx_memory_bytes, reader.uint()?, reader.uint()?)?;
    }
    Ok(files)
}

fn fetch_file(peer: &InstancePeer, folder: &DataFolder, uuid: &str, donor: &Address, from: &RemoteFile) -> Result<()> {
    let RemoteFile { name, size } = from;
    let mut file = folder.create_incoming(name)?;
    let (mut offset, mut args) = (0, Vec::new());
    while offset < *size {
        args.clear();
        write_array_len(&mut args, 2);
        write_str(&mut args, name);
        write_uint(&mut args, offset);
        let answer = call_master(peer, READ_FILE_PART_RPC, &args)?;
        let part = Reader::new(&answer).bin()?.to_vec();
        if part.is_empty() {
            return Err(Error::new(
                Code::Storage,
                format!("the file {name} of {donor} ends at {offset} of {size} bytes"),
            ));
        }
        match offset {
            0 if names_instance_in_header(name) => file.write(&replace_uuid(uuid, &part)?)?,
            _ => file.write(&part)?,
        }
        offset += part.len() as u64;
        failpoint::trigger("copy.written");
    }
    file.commit()
}

fn call_master(peer: &InstancePeer, endpoint: &str, args: &[u8]) -> Result<Vec<u8>> {
    peer.call(endpoint, args, Priority::Normal, Deadline::after(CALL_TIMEOUT)).map_err(CallError::into_read_error)
}
