//! Serialises our own plan nodes: scans, broadcast inputs, shuffles and `HidePropertiesExec`.
//!
//! A scan carries the name, id and version of its table. A storage whose catalog has another version of the table fails
//! with `SchemaChanged` instead of decoding rows with the wrong columns.

use crate::plan::workarounds::hide_properties::HidePropertiesExec;
use crate::run::broadcast::BroadcastExec;
use crate::run::ranges::{AccessPath, index_columns};
use crate::run::scan::ScanExec;
use crate::run::shuffle::{ShuffleExec, ShuffleReadExec, codec as shuffles};
use crate::run::site::ExecutionSite;
use datafusion::arrow::datatypes;
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::physical_plan::{
    DefaultPhysicalProtoConverter, PhysicalExtensionCodec, PhysicalPlanDecodeContext, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::physical_plan_node::PhysicalPlanType;
use datafusion_proto::protobuf::{PhysicalExprNode, PhysicalPlanNode};
use model::msgpack::{Reader, write_array_len, write_bool, write_nil, write_str, write_uint};
use model::{Code, Error, Result, Table, Value};
use sql_cluster::{Bound, KeyRange, Schema};
use sql_functions::errors::to_datafusion_error;
use std::sync::Arc;

const SCAN: u64 = 1;
const SHIPPED: u64 = 2;
const HIDING: u64 = 3;
const SHUFFLE: u64 = 4;
const SHUFFLE_READ: u64 = 5;
/// The maximum length of a projection: the maximum number of columns in a table.
const PROJECTION_MAX: usize = model::table::COLUMNS_MAX;

#[derive(Debug)]
pub struct PlanCodec;

impl PhysicalExtensionCodec for PlanCodec {
    fn try_encode(
        &self,
        node: Arc<dyn ExecutionPlan>,
        out: &mut Vec<u8>,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> DfResult<()> {
        if let Some(scan) = node.downcast_ref::<ScanExec>() {
            write_uint(out, SCAN);
            encode_scan(scan, out);
            return Ok(());
        }
        if let Some(shipped) = node.downcast_ref::<BroadcastExec>() {
            write_uint(out, SHIPPED);
            return shipped.encode(out);
        }
        if let Some(shuffle) = node.downcast_ref::<ShuffleExec>() {
            write_uint(out, SHUFFLE);
            return shuffles::encode_shuffle(shuffle, out);
        }
        if let Some(read) = node.downcast_ref::<ShuffleReadExec>() {
            write_uint(out, SHUFFLE_READ);
            return shuffles::encode_read(read, out).map_err(to_datafusion_error);
        }
        if node.is::<HidePropertiesExec>() {
            write_uint(out, HIDING);
            return Ok(());
        }
        Err(to_datafusion_error(Error::new(Code::Unsupported, format!("{} cannot run on a storage", node.name()))))
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[Arc<dyn ExecutionPlan>],
        context: &TaskContext,
        _: &dyn PhysicalProtoConverterExtension,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        let site = ExecutionSite::of(context)?;
        let mut reader = Reader::new(bytes);
        match reader.uint().map_err(to_datafusion_error)? {
            SCAN => decode_scan(&mut reader, &*site.schema),
            SHIPPED => BroadcastExec::decode(&mut reader).map(|shipped| Arc::new(shipped) as _),
            SHUFFLE => {
                Ok(Arc::new(shuffles::decode_shuffle(&mut reader, inputs, context).map_err(to_datafusion_error)?))
            }
            SHUFFLE_READ => Ok(Arc::new(shuffles::decode_read(&mut reader).map_err(to_datafusion_error)?)),
            HIDING => match inputs {
                [input] => Ok(Arc::new(HidePropertiesExec::new(input.clone()))),
                _ => Err(to_datafusion_error(malformed_node())),
            },
            _ => Err(to_datafusion_error(Error::new(Code::Argument, "a fragment has an unknown plan node"))),
        }
    }
}

/// Rejects DataFusion's own sources and sinks, which no router sends: they open files, or trust encoded lengths.
impl PhysicalProtoConverterExtension for PlanCodec {
    fn proto_to_execution_plan(
        &self,
        node: &PhysicalPlanNode,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> DfResult<Arc<dyn ExecutionPlan>> {
        use PhysicalPlanType::*;
        match node.physical_plan_type {
            Some(MemoryScan(_) | ArrowScan(_) | AvroScan(_) | CsvScan(_) | JsonScan(_) | ParquetScan(_))
            | Some(CsvSink(_) | JsonSink(_) | ParquetSink(_)) => Err(to_datafusion_error(malformed_node())),
            _ => self.default_proto_to_execution_plan(node, context),
        }
    }

    fn proto_to_physical_expr(
        &self,
        node: &PhysicalExprNode,
        input: &datatypes::Schema,
        context: &PhysicalPlanDecodeContext<'_>,
    ) -> DfResult<PhysicalExprRef> {
        self.default_proto_to_physical_expr(node, input, context)
    }

    fn execution_plan_to_proto(
        &self,
        plan: &Arc<dyn ExecutionPlan>,
        codec: &dyn PhysicalExtensionCodec,
    ) -> DfResult<PhysicalPlanNode> {
        DefaultPhysicalProtoConverter {}.execution_plan_to_proto(plan, codec)
    }

    fn physical_expr_to_proto(
        &self,
        expr: &PhysicalExprRef,
        codec: &dyn PhysicalExtensionCodec,
    ) -> DfResult<PhysicalExprNode> {
        DefaultPhysicalProtoConverter {}.physical_expr_to_proto(expr, codec)
    }
}

fn encode_scan(scan: &ScanExec, out: &mut Vec<u8>) {
    write_str(out, &scan.table.name);
    write_uint(out, scan.table.id.into());
    write_uint(out, scan.table.version);
    write_uint(out, scan.id.into());
    write_array_len(out, scan.projection.len());
    scan.projection.iter().for_each(|at| write_uint(out, *at as u64));
    write_uint(out, scan.access.index.into());
    for number in [scan.fetch.map(|fetch| fetch as u64), scan.table_rows] {
        match number {
            Some(number) => write_uint(out, number),
            None => write_nil(out),
        }
    }
    write_array_len(out, scan.access.ranges.len());
    for range in &scan.access.ranges {
        encode_bound(range.lower.as_ref(), out);
        encode_bound(range.upper.as_ref(), out);
        write_uint(out, range.bucket.unwrap_or(0).into());
    }
}

fn encode_bound(bound: Option<&Bound>, out: &mut Vec<u8>) {
    let Some(bound) = bound else { return write_nil(out) };
    write_array_len(out, bound.values.len());
    bound.values.iter().for_each(|value| value.write_stored(out));
    write_bool(out, bound.inclusive);
}

fn decode_scan(reader: &mut Reader<'_>, schema: &dyn Schema) -> DfResult<Arc<dyn ExecutionPlan>> {
    let decode = |reader: &mut Reader<'_>| -> Result<_> {
        let table = same_table(schema, reader.str()?, reader.uint()?, reader.uint()?)?;
        let id = read_u32(reader)?;
        let len = reader.array_len()?;
        if len > PROJECTION_MAX {
            return Err(malformed_node());
        }
        let projection = (0..len).map(|_| read_u32(reader).map(|at| at as usize)).collect::<Result<Vec<_>>>()?;
        if projection.iter().any(|at| *at >= table.columns.len()) {
            return Err(malformed_node());
        }
        let index = read_u32(reader)?;
        let fetch =
            if reader.take_nil() { None } else { Some(usize::try_from(reader.uint()?).map_err(|_| malformed_node())?) };
        let table_rows = if reader.take_nil() { None } else { Some(reader.uint()?) };
        let len = reader.array_len()?;
        let ranges = (0..len).map(|_| decode_range(reader, &table, index)).collect::<Result<Vec<_>>>()?;
        let access = AccessPath { index, ranges, buckets: None, rows_max: None };
        Ok((table, id, projection, access, fetch, table_rows))
    };
    let (table, id, projection, access, fetch, table_rows) = decode(reader).map_err(to_datafusion_error)?;
    let scan = ScanExec::try_new(table, id, projection, access, fetch)?;
    Ok(Arc::new(scan.with_table_rows(table_rows)))
}

fn decode_range(reader: &mut Reader<'_>, table: &Table, index: u32) -> Result<KeyRange> {
    let lower = decode_bound(reader, table, index)?;
    let upper = decode_bound(reader, table, index)?;
    let bucket = Some(read_u32(reader)?).filter(|bucket| *bucket > 0);
    Ok(KeyRange { lower, upper, bucket })
}

fn decode_bound(reader: &mut Reader<'_>, table: &Table, index: u32) -> Result<Option<Bound>> {
    if reader.take_nil() {
        return Ok(None);
    }
    let len = reader.array_len()?;
    let columns = index_columns(table, index).get(..len).ok_or_else(malformed_node)?;
    let values =
        columns.iter().map(|at| Value::read_stored(reader, table.columns[*at].ty)).collect::<Result<Vec<_>>>()?;
    Ok(Some(Bound { values, inclusive: reader.bool()? }))
}

/// Returns the table if it has the id and version that the router planned with.
fn same_table(schema: &dyn Schema, name: &str, id: u64, version: u64) -> Result<Arc<Table>> {
    let table = schema.table(name).filter(|table| u64::from(table.id) == id && table.version == version);
    table.ok_or_else(|| {
        Error::new(Code::SchemaChanged, format!("table \"{name}\" changed while the query was starting"))
    })
}

pub fn read_u32(reader: &mut Reader<'_>) -> Result<u32> {
    u32::try_from(reader.uint()?).map_err(|_| malformed_node())
}

pub fn malformed_node() -> Error {
    Error::new(Code::Argument, "a fragment has a malformed plan node")
}
