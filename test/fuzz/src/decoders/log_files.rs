//! Fuzzes the reader of Tarantool's log files, whose end a joining instance copies.

use boot::log_file;

pub fn run(data: &[u8]) {
    if let Ok(rows) = log_file::final_vclock(data) {
        // Appending bytes must never move a position back.
        let longer = [data, &[0xd5, 0x10, 0xad, 0xed]].concat();
        if let Ok(more) = log_file::final_vclock(&longer[..]) {
            assert!(rows.iter().all(|(member, row)| more.get(member).is_some_and(|last| last >= row)));
        }
    }
}

/// A log file that Tarantool could have written; `run.py` adds those that it wrote.
pub fn seeds() -> Vec<Vec<u8>> {
    let head = b"XLOG\n0.13\nVersion: 2.6.0\nInstance: a\nVClock: {0: 9, 1: 5}\n\n";
    let row = [0x83, 0, 3, 2, 1, 3, 6, 0x81, 16, 0xcd, 2, 0];
    let mut block = vec![0xd5, 0xba, 0x0b, 0xab, row.len() as u8];
    block.resize(19, 0);
    vec![head.to_vec(), [&head[..], &block, &row].concat(), [&head[..], &block, &row, &block, &row[..5]].concat()]
}
