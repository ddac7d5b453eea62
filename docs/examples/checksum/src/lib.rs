//! The `compute` of a task in Rust: `{compute = 'checksum.adler32', apply = ...}` in a role.

use serde::Deserialize;

/// The fields of the task that this function needs. A task also has `id`, `key` and `attempt`.
#[derive(Deserialize)]
struct Task {
    args: (String,),
}

#[tarantool::proc]
fn adler32(task: Task) -> u32 {
    const MODULUS: u32 = 65_521;
    let add = |(low, high): (u32, u32), byte| {
        let low = (low + u32::from(byte)) % MODULUS;
        (low, (high + low) % MODULUS)
    };
    let (low, high) = task.args.0.bytes().fold((1, 0), add);
    high << 16 | low
}
