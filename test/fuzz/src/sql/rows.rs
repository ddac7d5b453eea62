//! Fuzzes the decoders of a query's input rows: tuples from box, and frames from other instances.

use crate::harness::{joined, parts};
use model::{Error, Table, Value};
use sql::cluster::TupleBatch;
use sql::engine::decoders::{
    Decoder, Encoder, FragmentSummary, Frame, FrameDecoder, RunFragmentRequest, decode_broadcast, encode_broadcast,
    error_frame, table_schema,
};
use sql::testing::encode_tuple;
use std::sync::Arc;

const TUPLES: u8 = 0;
const FRAMES: u8 = 1;
const SHIPPED: u8 = 2;
const REQUEST: u8 = 3;

fn table() -> Arc<Table> {
    thread_local!(static TABLE: Arc<Table> = super::cluster().node(0).schema().table("t").expect("the table exists"));
    TABLE.with(Arc::clone)
}

fn decoder() -> Decoder {
    let table = table();
    let projection: Vec<usize> = (0..table.columns.len()).collect();
    Decoder::new(&table, &projection, table_schema(&table))
}

/// The first byte selects the decoder for the rest.
pub fn run(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    match *kind {
        TUPLES => {
            let (mut bytes, mut ends) = (Vec::new(), Vec::new());
            for tuple in parts(data) {
                bytes.extend_from_slice(tuple);
                ends.push(bytes.len() as u32);
            }
            let batch = TupleBatch { bytes, ends, ..TupleBatch::default() };
            if let Ok(rows) = decoder().decode(&batch) {
                assert_eq!(rows.num_rows(), batch.ends.len());
            }
        }
        FRAMES => {
            let mut decoder = FrameDecoder::new(table_schema(&table()));
            for frame in parts(data) {
                match decoder.decode(frame.to_vec()) {
                    Ok(Frame::Batch(_)) => {}
                    Ok(Frame::End(_)) | Err(_) => break,
                }
            }
        }
        SHIPPED => drop(decode_broadcast(data)),
        _ => {
            if let Ok(request) = RunFragmentRequest::decode(data) {
                assert_eq!(RunFragmentRequest::decode(&request.encode()), Ok(request));
            }
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let table = table();
    let row = |a: i64| {
        let mut row = vec![Value::Null; table.columns.len()];
        (row[0], row[1], row[4]) = (Value::Integer(a), Value::Text("x".repeat(a as usize)), Value::Double(0.5));
        (row[2], row[3]) = (Value::Decimal("1.50".parse().expect("a decimal")), Value::Timestamp(1 << 50));
        encode_tuple(&table, 7, &row)
    };
    let tuples: Vec<Vec<u8>> = [1, 20, 3].map(row).into();
    let ends = tuples.iter().scan(0, |end, tuple| {
        *end += tuple.len() as u32;
        Some(*end)
    });
    let batch = TupleBatch { bytes: tuples.concat(), ends: ends.collect(), ..TupleBatch::default() };
    let rows = decoder().decode(&batch).expect("tuples of the table");
    let schema = rows.schema();
    let mut encoder = Encoder::new(&schema).expect("encodable types");
    let summary = FragmentSummary { elapsed_us: 7, plan: Some("plan".into()), rows_read: 3, ..Default::default() };
    let frames = vec![encoder.batch(&rows), encoder.batch(&rows), Ok(encoder.end(summary))];
    let frames: Vec<Vec<u8>> = frames.into_iter().map(|frame| frame.expect("a frame")).collect();
    let shipped = encode_broadcast(&schema, &[rows]).expect("encodable rows");
    let request = RunFragmentRequest {
        broadcasts: [(1, Arc::new(shipped.clone()))].into(),
        plan: vec![7; 9],
        ..RunFragmentRequest::default()
    };
    let error = error_frame(&Error::internal("it broke").with_hint("repair it"));
    vec![
        [vec![TUPLES], joined(tuples)].concat(),
        [vec![FRAMES], joined(frames)].concat(),
        [vec![FRAMES], joined([error])].concat(),
        [vec![SHIPPED], shipped].concat(),
        [vec![REQUEST], request.encode()].concat(),
    ]
}
