//! The protocol between router and storage: a request with a plan, and response frames with its rows.
//!
//! A request is MessagePack: the catalog version, the time left, limits, the buckets of each scan, broadcast rows
//! (Arrow IPC streams) and the plan. A frame begins with its kind and a 15-byte header, so that the body is aligned for
//! Arrow:
//!
//! | kind  | header         | body                                                                |
//! |-------|----------------|---------------------------------------------------------------------|
//! | batch | number of rows | a piece of an Arrow IPC stream                                      |
//! | end   |                | a `FragmentSummary`, followed by those of earlier stages            |
//! | error |                | a picodata error                                                    |
//!
//! A batch whose columns hold no bytes has no body, because the IPC decoder never completes a message without one. A
//! stream without an end frame has failed, whatever it contained.

use datafusion::arrow::array::{
    Array, ArrayRef, BinaryViewArray, RecordBatch, RecordBatchOptions, StringViewArray, new_null_array,
};
use datafusion::arrow::buffer::Buffer;
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::ipc::reader::StreamDecoder;
use datafusion::arrow::ipc::root_as_message;
use datafusion::arrow::ipc::writer::StreamWriter;
use model::msgpack::{Reader, write_array_len, write_bin, write_bool, write_map_len, write_nil, write_str, write_uint};
use model::{Code, Error, ErrorDetails, ReplicasetName, Result, TableId};
use sql_cluster::{BucketRange, QueryKey};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

const HEADER_BYTES: usize = 16;
const KIND_BATCH: u8 = 1;
const KIND_END: u8 = 2;
const KIND_ERROR: u8 = 3;
/// The first number of a request to run a fragment, and of one to read a partition of a shuffle.
const PROTOCOL: u64 = 2;
const READ_PARTITION: u64 = 3;
/// The limit on broadcast rows that have no data, only a count. They form one batch, and work on a batch cannot be
/// interrupted.
const DATALESS_ROWS_MAX: usize = 1 << 18;

/// Whether these are more rows without data than `decode_broadcast` accepts.
pub fn has_too_many_dataless_rows(schema: &SchemaRef, rows: usize) -> bool {
    rows > DATALESS_ROWS_MAX && is_dataless(schema)
}

/// A request to run a fragment on a storage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunFragmentRequest {
    pub catalog_version: u64,
    pub time_left_ms: u64,
    pub memory_bytes_max: u64,
    pub analyze: bool,
    /// The query's key and all its tables, if its parts share read views.
    pub query: Option<(QueryKey, Vec<TableId>)>,
    pub buckets: BTreeMap<u32, Vec<BucketRange>>,
    /// Broadcast rows as Arrow IPC streams, by the id of the leaf that reads them.
    pub broadcasts: BTreeMap<u32, Arc<Vec<u8>>>,
    pub plan: Vec<u8>,
    /// The Raft entry that the storage must have applied, so that its global tables are not older than the router's. It
    /// is last in the message, where older versions neither send nor read it.
    pub applied_index: u64,
}

/// Statistics of a fragment's run on a storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FragmentSummary {
    pub rows: u64,
    pub bytes: u64,
    pub elapsed_us: u64,
    /// The plan with its metrics, if requested.
    pub plan: Option<String>,
    /// 0 if the storage has an older build.
    pub rows_read: u64,
    /// The instance that ran it. Like the following fields, it is empty if the storage has an older build.
    pub instance: String,
    /// The most memory that its operators had reserved at once.
    pub memory_bytes: u64,
    /// The runs of earlier stages that have reported to this one, and to those.
    pub producers: Vec<ProducerRun>,
}

/// Statistics of the stage below a shuffle, on one replicaset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerRun {
    pub shuffle: u32,
    pub replicaset: ReplicasetName,
    pub summary: FragmentSummary,
}

impl FragmentSummary {
    /// Writes all fields but `producers`.
    fn write(&self, out: &mut Vec<u8>) {
        [self.rows, self.bytes, self.elapsed_us].into_iter().for_each(|number| write_uint(out, number));
        match &self.plan {
            Some(plan) => write_str(out, plan),
            None => write_nil(out),
        }
        write_uint(out, self.rows_read);
        write_str(out, &self.instance);
        write_uint(out, self.memory_bytes);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        let (rows, bytes, elapsed_us) = (reader.uint()?, reader.uint()?, reader.uint()?);
        let plan = if reader.take_nil() { None } else { Some(reader.str()?.to_owned()) };
        let rows_read = if reader.is_empty() { 0 } else { reader.uint()? };
        let (instance, memory_bytes) = if reader.is_empty() { ("", 0) } else { (reader.str()?, reader.uint()?) };
        let (instance, producers) = (instance.to_owned(), Vec::new());
        Ok(Self { rows, bytes, elapsed_us, plan, rows_read, instance, memory_bytes, producers })
    }
}

/// A consumer's request for its partition of a shuffle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPartitionRequest {
    pub execution: QueryKey,
    pub source: ReplicasetName,
    pub partition: u32,
    /// Whether the end frame must have the producer's statistics. One consumer passes them on.
    pub wants_summary: bool,
}

impl ReadPartitionRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write_uint(&mut out, READ_PARTITION);
        write_key(&mut out, &self.execution);
        write_str(&mut out, self.source.as_str());
        write_uint(&mut out, self.partition.into());
        write_bool(&mut out, self.wants_summary);
        out
    }

    /// Returns None for a request of another kind.
    ///
    /// Errors: `Argument` for malformed bytes.
    pub fn decode(bytes: &[u8]) -> Result<Option<Self>> {
        let mut reader = Reader::new(bytes);
        if reader.uint()? != READ_PARTITION {
            return Ok(None);
        }
        let (execution, source) = (read_key(&mut reader)?, reader.str()?.into());
        Ok(Some(Self { execution, source, partition: id(&mut reader)?, wants_summary: reader.bool()? }))
    }
}

impl RunFragmentRequest {
    pub fn encode(&self) -> Vec<u8> {
        let shipped: usize = self.broadcasts.values().map(|stream| stream.len()).sum();
        let mut out = Vec::with_capacity(self.plan.len() + shipped + 1024);
        write_uint(&mut out, PROTOCOL);
        write_uint(&mut out, self.catalog_version);
        write_uint(&mut out, self.time_left_ms);
        write_uint(&mut out, self.memory_bytes_max);
        write_bool(&mut out, self.analyze);
        write_query(&mut out, self.query.as_ref());
        write_map_len(&mut out, self.buckets.len());
        for (scan, ranges) in &self.buckets {
            write_uint(&mut out, (*scan).into());
            write_array_len(&mut out, ranges.len() * 2);
            ranges.iter().flat_map(|range| [range.first, range.last]).for_each(|at| write_uint(&mut out, at.into()));
        }
        write_map_len(&mut out, self.broadcasts.len());
        for (leaf, stream) in &self.broadcasts {
            write_uint(&mut out, (*leaf).into());
            write_bin(&mut out, stream);
        }
        write_bin(&mut out, &self.plan);
        write_uint(&mut out, self.applied_index);
        out
    }

    /// Errors: `Argument` for anything but a request of this protocol.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(bytes);
        if reader.uint()? != PROTOCOL {
            return Err(Error::new(Code::Argument, "the fragment request has an unsupported protocol version"));
        }
        let mut request = RunFragmentRequest {
            catalog_version: reader.uint()?,
            time_left_ms: reader.uint()?,
            memory_bytes_max: reader.uint()?,
            analyze: reader.bool()?,
            query: read_query(&mut reader)?,
            ..RunFragmentRequest::default()
        };
        for _ in 0..reader.map_len()? {
            let scan = id(&mut reader)?;
            let len = reader.array_len()?;
            let ranges = (0..len / 2).map(|_| Ok(BucketRange::new(id(&mut reader)?, id(&mut reader)?)));
            request.buckets.insert(scan, ranges.collect::<Result<_>>()?);
        }
        for _ in 0..reader.map_len()? {
            let leaf = id(&mut reader)?;
            request.broadcasts.insert(leaf, Arc::new(reader.bin()?.to_vec()));
        }
        request.plan = reader.bin()?.to_vec();
        request.applied_index = if reader.rest().is_empty() { 0 } else { reader.uint()? };
        Ok(request)
    }
}

fn write_query(out: &mut Vec<u8>, query: Option<&(QueryKey, Vec<TableId>)>) {
    let Some((key, tables)) = query else { return write_nil(out) };
    write_key(out, key);
    write_array_len(out, tables.len());
    tables.iter().for_each(|table| write_uint(out, (*table).into()));
}

fn read_query(reader: &mut Reader<'_>) -> Result<Option<(QueryKey, Vec<TableId>)>> {
    if reader.take_nil() {
        return Ok(None);
    }
    let key = read_key(reader)?;
    let len = reader.array_len()?;
    Ok(Some((key, (0..len).map(|_| id(reader)).collect::<Result<_>>()?)))
}

pub fn write_key(out: &mut Vec<u8>, key: &QueryKey) {
    write_str(out, key.router.as_str());
    write_uint(out, key.number);
}

pub fn read_key(reader: &mut Reader<'_>) -> Result<QueryKey> {
    Ok(QueryKey { router: reader.str()?.into(), number: reader.uint()? })
}

fn id(reader: &mut Reader<'_>) -> Result<u32> {
    u32::try_from(reader.uint()?).map_err(|_| malformed())
}

fn malformed() -> Error {
    Error::new(Code::Argument, "a fragment's request or response is malformed")
}

fn encoding_error(error: ArrowError) -> Error {
    Error::internal(format!("cannot encode rows as a frame: {error}"))
}

/// Turns batches of one schema into frames.
pub struct Encoder {
    writer: Option<StreamWriter<Vec<u8>>>,
    rows: u64,
    bytes: u64,
}

impl Encoder {
    pub fn new(schema: &SchemaRef) -> Result<Self> {
        let writer = match is_dataless(schema) {
            true => None,
            false => Some(StreamWriter::try_new(Vec::new(), schema).map_err(encoding_error)?),
        };
        Ok(Self { writer, rows: 0, bytes: 0 })
    }

    pub fn batch(&mut self, batch: &RecordBatch) -> Result<Vec<u8>> {
        let mut frame = Vec::new();
        match &mut self.writer {
            Some(writer) if batch.num_rows() > 0 => {
                writer.write(&compact(batch)?).map_err(encoding_error)?;
                let body = std::mem::take(writer.get_mut());
                frame.reserve_exact(HEADER_BYTES + body.len());
                frame.resize(HEADER_BYTES, 0);
                frame.extend_from_slice(&body);
            }
            _ => frame.resize(HEADER_BYTES, 0),
        }
        frame[0] = KIND_BATCH;
        let rows = u32::try_from(batch.num_rows()).map_err(|_| Error::internal("a batch has too many rows"))?;
        frame[4..8].copy_from_slice(&rows.to_le_bytes());
        self.rows += u64::from(rows);
        self.bytes += frame.len() as u64;
        Ok(frame)
    }

    pub fn rows(&self) -> u64 {
        self.rows
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the end frame, with the rows and bytes of this encoder.
    pub fn end(&self, summary: FragmentSummary) -> Vec<u8> {
        end_frame(&FragmentSummary { rows: self.rows, bytes: self.bytes, ..summary })
    }
}

pub fn end_frame(summary: &FragmentSummary) -> Vec<u8> {
    let mut frame = vec![0; HEADER_BYTES];
    frame[0] = KIND_END;
    summary.write(&mut frame);
    for run in &summary.producers {
        write_uint(&mut frame, run.shuffle.into());
        write_str(&mut frame, run.replicaset.as_str());
        run.summary.write(&mut frame);
    }
    frame
}

/// Returns a batch of no rows, for any schema.
pub fn empty_frame() -> Vec<u8> {
    let mut frame = vec![0; HEADER_BYTES];
    frame[0] = KIND_BATCH;
    frame
}

/// Whether batches of this schema hold no data: it has no columns, or only columns of type NULL.
fn is_dataless(schema: &SchemaRef) -> bool {
    schema.fields().iter().all(|field| field.data_type().is_null())
}

/// Builds a batch without data from its row count.
fn dataless_batch(schema: &SchemaRef, rows: usize) -> Result<RecordBatch> {
    let columns = schema.fields().iter().map(|field| new_null_array(field.data_type(), rows)).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(schema.clone(), columns, &options).map_err(|_| malformed())
}

pub fn error_frame(error: &Error) -> Vec<u8> {
    let mut frame = vec![0; HEADER_BYTES];
    frame[0] = KIND_ERROR;
    write_uint(&mut frame, error.number().into());
    write_str(&mut frame, &error.message);
    match &error.hint {
        Some(hint) => write_str(&mut frame, hint),
        None => write_nil(&mut frame),
    }
    error.details.iter().for_each(|details| details.write(&mut frame));
    frame
}

/// Compacts string and binary views. They may point into much larger buffers, and IPC writes whole buffers.
fn compact(batch: &RecordBatch) -> Result<RecordBatch> {
    let wasteful = |array: &ArrayRef| matches!(array.data_type(), DataType::Utf8View | DataType::BinaryView);
    if !batch.columns().iter().any(wasteful) {
        return Ok(batch.clone());
    }
    let columns = batch.columns().iter().map(|array| {
        if let Some(view) = array.as_any().downcast_ref::<StringViewArray>() {
            return Arc::new(view.gc()) as ArrayRef;
        }
        match array.as_any().downcast_ref::<BinaryViewArray>() {
            Some(view) => Arc::new(view.gc()) as ArrayRef,
            None => array.clone(),
        }
    });
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(batch.schema(), columns.collect(), &options).map_err(encoding_error)
}

/// A decoded response frame.
#[derive(Debug)]
pub enum Frame {
    Batch(RecordBatch),
    End(FragmentSummary),
}

/// Turns the frames of one fragment into batches.
pub struct FrameDecoder {
    schema: SchemaRef,
    stream: StreamDecoder,
}

impl FrameDecoder {
    pub fn new(schema: SchemaRef) -> Self {
        Self { schema, stream: StreamDecoder::new() }
    }

    /// Errors: the fragment's own error, or `Argument` if the frame is malformed.
    pub fn decode(&mut self, frame: Vec<u8>) -> Result<Frame> {
        let head: [u8; HEADER_BYTES] = *frame.first_chunk().ok_or_else(malformed)?;
        match head[0] {
            KIND_BATCH => {
                let rows = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
                self.batch(rows as usize, frame).map(Frame::Batch)
            }
            KIND_END => {
                let mut reader = Reader::new(&frame[HEADER_BYTES..]);
                let mut summary = FragmentSummary::read(&mut reader)?;
                while !reader.is_empty() {
                    let (shuffle, replicaset) = (id(&mut reader)?, reader.str()?.into());
                    let run = ProducerRun { shuffle, replicaset, summary: FragmentSummary::read(&mut reader)? };
                    summary.producers.push(run);
                }
                Ok(Frame::End(summary))
            }
            KIND_ERROR => {
                let mut reader = Reader::new(&frame[HEADER_BYTES..]);
                let number = u32::try_from(reader.uint()?).map_err(|_| malformed())?;
                let code = Code::from_number(number).unwrap_or(Code::Internal);
                let error = Error::new(code, reader.str()?);
                let error = if reader.take_nil() { error } else { error.with_hint(reader.str()?) };
                let details = (!reader.is_empty()).then(|| ErrorDetails::read(&mut reader)).transpose()?;
                Err(Error { details, ..error })
            }
            _ => Err(malformed()),
        }
    }

    fn batch(&mut self, rows: usize, frame: Vec<u8>) -> Result<RecordBatch> {
        if rows == 0 {
            return Ok(RecordBatch::new_empty(self.schema.clone()));
        }
        if is_dataless(&self.schema) {
            return dataless_batch(&self.schema, rows);
        }
        let mut body = Buffer::from_vec(frame).slice(HEADER_BYTES);
        check_messages(&body).ok_or_else(malformed)?;
        let batch = next_batch(&mut self.stream, &mut body)?.ok_or_else(malformed)?;
        if batch.num_rows() != rows || !body.is_empty() {
            return Err(malformed());
        }
        // Use the planner's schema, which has metadata and nullability that the stream need not carry.
        RecordBatch::try_new(self.schema.clone(), batch.columns().to_vec()).map_err(|_| malformed())
    }
}

/// Checks that these are complete, uncompressed IPC messages. For a compressed one Arrow allocates any length that it
/// claims.
fn check_messages(mut bytes: &[u8]) -> Option<()> {
    while !bytes.is_empty() {
        let (length, rest) = bytes.strip_prefix(&[0xff; 4])?.split_first_chunk()?;
        let (head, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        if head.is_empty() {
            break;
        }
        let message = root_as_message(head).ok()?;
        let batch = message.header_as_record_batch().or_else(|| message.header_as_dictionary_batch()?.data());
        if batch.is_some_and(|batch| batch.compression().is_some()) {
            return None;
        }
        bytes = rest.get(usize::try_from(message.bodyLength()).ok()?..)?;
    }
    Some(())
}

/// Decodes the next batch of an IPC stream; None if more bytes are needed. Catches panics, because Arrow's reader
/// trusts some of the numbers in a stream.
fn next_batch(stream: &mut StreamDecoder, bytes: &mut Buffer) -> Result<Option<RecordBatch>> {
    let read = catch_unwind(AssertUnwindSafe(|| stream.decode(bytes)));
    read.map_err(|_| malformed())?.map_err(|_| malformed())
}

/// Encodes broadcast rows: their count, because IPC loses rows without columns, then one IPC stream.
pub fn encode_broadcast(schema: &SchemaRef, batches: &[RecordBatch]) -> Result<Vec<u8>> {
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    let mut writer = StreamWriter::try_new((rows as u64).to_le_bytes().to_vec(), schema).map_err(encoding_error)?;
    for batch in batches.iter().filter(|batch| batch.num_rows() > 0 && !is_dataless(schema)) {
        writer.write(&compact(batch)?).map_err(encoding_error)?;
    }
    writer.into_inner().map_err(encoding_error)
}

/// Decodes the schema and rows that `encode_broadcast` wrote.
///
/// Errors: `Argument` if the bytes are malformed.
pub fn decode_broadcast(bytes: &[u8]) -> Result<(SchemaRef, Vec<RecordBatch>)> {
    let (rows, stream) = bytes.split_first_chunk::<8>().ok_or_else(malformed)?;
    check_messages(stream).ok_or_else(malformed)?;
    let mut decoder = StreamDecoder::new();
    let mut rest = Buffer::from(stream);
    let mut batches = Vec::new();
    while !rest.is_empty() {
        match next_batch(&mut decoder, &mut rest)? {
            Some(batch) => batches.push(batch),
            None => break,
        }
    }
    let schema = decoder.schema().ok_or_else(malformed)?;
    if is_dataless(&schema) {
        let rows = usize::try_from(u64::from_le_bytes(*rows)).ok().filter(|rows| *rows <= DATALESS_ROWS_MAX);
        batches = vec![dataless_batch(&schema, rows.ok_or_else(malformed)?)?];
    }
    Ok((schema, batches))
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::Int64Array;
    use datafusion::arrow::datatypes::{Field, Schema};
    use proptest::prelude::*;

    fn batch(rows: i64, columns: usize) -> RecordBatch {
        let fields: Vec<Field> = (0..columns).map(|n| Field::new(format!("c{n}"), DataType::Int64, true)).collect();
        let arrays = fields.iter().map(|_| Arc::new(Int64Array::from_iter_values(0..rows)) as ArrayRef).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows as usize));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options).unwrap()
    }

    #[test]
    fn batches_with_and_without_columns_keep_their_rows() {
        for columns in [0, 1, 3] {
            let schema = batch(0, columns).schema();
            let (mut encoder, mut decoder) = (Encoder::new(&schema).unwrap(), FrameDecoder::new(schema.clone()));
            for rows in [5, 0, 9000] {
                let frame = encoder.batch(&batch(rows, columns)).unwrap();
                let Frame::Batch(back) = decoder.decode(frame).unwrap() else { panic!("not a batch") };
                assert_eq!(back, batch(rows, columns));
            }
            let plan = Some("plan".into());
            let summary = FragmentSummary { elapsed_us: 7, plan, rows_read: 3, ..FragmentSummary::default() };
            let Frame::End(summary) = decoder.decode(encoder.end(summary)).unwrap() else { panic!("not an end") };
            assert_eq!((summary.rows, summary.elapsed_us, summary.plan.as_deref()), (9005, 7, Some("plan")));
            assert_eq!(summary.rows_read, 3);
            let (shipped_schema, shipped) =
                decode_broadcast(&encode_broadcast(&schema, &[batch(4, columns), batch(3, columns)]).unwrap()).unwrap();
            assert_eq!(shipped_schema, schema);
            assert_eq!(shipped.iter().map(RecordBatch::num_rows).sum::<usize>(), 7);
        }
    }

    #[test]
    fn batches_of_null_columns_keep_their_rows() {
        let schema: SchemaRef = Arc::new(Schema::new(vec![Field::new("n", DataType::Null, true)]));
        let rows = dataless_batch(&schema, 5).unwrap();
        let frame = Encoder::new(&schema).unwrap().batch(&rows).unwrap();
        let Frame::Batch(back) = FrameDecoder::new(schema.clone()).decode(frame).unwrap() else { panic!("no batch") };
        assert_eq!(back, rows);
        assert_eq!(
            decode_broadcast(&encode_broadcast(&schema, std::slice::from_ref(&rows)).unwrap()).unwrap().1,
            [rows]
        );
    }

    #[test]
    fn frames_with_wrong_counts_or_lengths_are_refused() {
        let rows = batch(5, 2);
        let frame = Encoder::new(&rows.schema()).unwrap().batch(&rows).unwrap();
        let refusal = |frame: Vec<u8>| FrameDecoder::new(rows.schema()).decode(frame).err();
        assert_eq!(refusal(frame.clone()), None);
        for count in [4u32, 6] {
            let mut damaged = frame.clone();
            damaged[4..8].copy_from_slice(&count.to_le_bytes());
            assert_eq!(refusal(damaged), Some(malformed()), "{count} rows");
        }
        for len in 0..frame.len() {
            assert_eq!(refusal(frame[..len].to_vec()), Some(malformed()), "{len} bytes");
        }

        // Each column has a buffer of 40 bytes. Arrow trusts that length, and panics if the body is shorter.
        let with_long_buffer = |mut bytes: Vec<u8>| {
            let at = bytes.windows(8).rposition(|number| number == 40u64.to_le_bytes()).unwrap();
            bytes[at..at + 8].copy_from_slice(&(1u64 << 20).to_le_bytes());
            bytes
        };
        assert_eq!(refusal(with_long_buffer(frame)), Some(malformed()));
        let broadcast = encode_broadcast(&rows.schema(), std::slice::from_ref(&rows)).unwrap();
        assert_eq!(decode_broadcast(&with_long_buffer(broadcast)).err(), Some(malformed()));
    }

    /// Frames have no checksum, so a changed value or padding byte is accepted.
    #[test]
    fn frames_with_a_flipped_bit_are_refused_or_keep_their_shape() {
        let rows = batch(5, 2);
        let frame = Encoder::new(&rows.schema()).unwrap().batch(&rows).unwrap();
        for at in HEADER_BYTES..frame.len() {
            let mut damaged = frame.clone();
            damaged[at] ^= 0x20;
            match FrameDecoder::new(rows.schema()).decode(damaged) {
                Ok(Frame::Batch(back)) => assert_eq!((back.schema(), back.num_rows()), (rows.schema(), 5), "byte {at}"),
                other => assert_eq!(other.err(), Some(malformed()), "byte {at}"),
            }
        }
        let broadcast = encode_broadcast(&rows.schema(), std::slice::from_ref(&rows)).unwrap();
        for at in 0..broadcast.len() {
            let mut damaged = broadcast.clone();
            damaged[at] ^= 0x20;
            assert!(decode_broadcast(&damaged).err().is_none_or(|error| error == malformed()), "byte {at}");
        }
    }

    #[test]
    fn errors_round_trip() {
        let error = Error::new(Code::WrongBucket, "the bucket moved").with_hint("ask again");
        assert_eq!(FrameDecoder::new(batch(0, 1).schema()).decode(error_frame(&error)).unwrap_err(), error);
    }

    proptest! {
        #[test]
        fn requests_round_trip(version: u64, ms in 0u64..1 << 40, ranges in proptest::collection::vec((any::<u32>(), any::<u32>()), 0..5), plan: Vec<u8>, rows: Vec<u8>) {
            let buckets = ranges.iter().map(|(first, last)| BucketRange::new(*first, *last)).collect();
            let request = RunFragmentRequest {
                catalog_version: version >> 1,
                time_left_ms: ms,
                memory_bytes_max: ms,
                analyze: ms % 2 == 0,
                query: (ms % 3 > 0).then(|| (QueryKey { router: "i1".into(), number: ms }, vec![512, 600])),
                buckets: [(3, buckets)].into(),
                broadcasts: [(0, Arc::new(rows))].into(),
                plan,
                applied_index: ms,
            };
            prop_assert_eq!(RunFragmentRequest::decode(&request.encode()).unwrap(), request);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(kind in 0u8..5, mut bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            if let Some(first) = bytes.first_mut() {
                *first = kind;
            }
            let _ = FrameDecoder::new(batch(0, 2).schema()).decode(bytes.clone());
            let _ = RunFragmentRequest::decode(&bytes);
            let _ = decode_broadcast(&bytes);
        }
    }
}
