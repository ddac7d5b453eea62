//! Encodes the two ends of a shuffle as nodes of a fragment's plan.

use super::{Destinations, ShuffleExec, ShuffleKey, ShuffleReadExec};
use crate::run::codec::{PlanCodec, malformed_node, read_u32};
use crate::run::frames::{decode_broadcast, encode_broadcast, read_key, write_key};
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::physical_plan::{PhysicalPlanDecodeContext, PhysicalProtoConverterExtension};
use datafusion_proto::protobuf::PhysicalExprNode;
use model::msgpack::{Reader, write_array_len, write_bin, write_bool, write_str, write_uint};
use model::{Error, ReplicasetName, Result};
use plan_prost::Message;
use sharding::map::BUCKETS_MAX;
use sql_functions::errors::{from_datafusion_error, to_datafusion_error};
use std::sync::Arc;

pub fn encode_shuffle(shuffle: &ShuffleExec, out: &mut Vec<u8>) -> DfResult<()> {
    let unstarted = || to_datafusion_error(Error::internal("a shuffle was sent within another stage"));
    write_uint(out, shuffle.number.into());
    write_key(out, shuffle.execution.as_ref().ok_or_else(unstarted)?);
    write_array_len(out, shuffle.keys.len());
    for key in &shuffle.keys {
        write_bin(out, &PlanCodec.physical_expr_to_proto(&key.expr, &PlanCodec)?.encode_to_vec());
        write_bool(out, key.is_uuid);
    }
    write_names(out, &shuffle.destinations.replicasets);
    write_array_len(out, shuffle.destinations.ranges.len());
    for (buckets, owner) in &shuffle.destinations.ranges {
        write_uint(out, (*buckets).into());
        write_uint(out, (*owner).into());
    }
    Ok(())
}

pub fn decode_shuffle(
    reader: &mut Reader<'_>,
    inputs: &[Arc<dyn ExecutionPlan>],
    context: &TaskContext,
) -> Result<ShuffleExec> {
    let [input] = inputs else { return Err(malformed_node()) };
    let (number, execution) = (read_u32(reader)?, read_key(reader)?);
    let (context, mut keys) = (PhysicalPlanDecodeContext::new(context, &PlanCodec), Vec::new());
    for _ in 0..reader.array_len()? {
        let node = PhysicalExprNode::decode(reader.bin()?).map_err(|_| malformed_node())?;
        let expr = PlanCodec.proto_to_physical_expr(&node, &input.schema(), &context).map_err(from_datafusion_error)?;
        keys.push(ShuffleKey { expr, is_uuid: reader.bool()? });
    }
    let destinations = Arc::new(read_destinations(reader)?);
    Ok(ShuffleExec::new(number, input.clone(), keys, Vec::new(), destinations).with_execution(execution))
}

fn read_destinations(reader: &mut Reader<'_>) -> Result<Destinations> {
    let (replicasets, len) = (read_names(reader)?, reader.array_len()?);
    let ranges: Vec<_> = (0..len).map(|_| Ok((read_u32(reader)?, read_u32(reader)?))).collect::<Result<_>>()?;
    let buckets: u64 = ranges.iter().map(|(buckets, _)| u64::from(*buckets)).sum();
    let has_owners = ranges.iter().all(|(_, owner)| (*owner as usize) < replicasets.len());
    match has_owners && (1..=BUCKETS_MAX.into()).contains(&buckets) {
        true => Ok(Destinations { replicasets, ranges }),
        false => Err(malformed_node()),
    }
}

pub fn encode_read(read: &ShuffleReadExec, out: &mut Vec<u8>) -> Result<()> {
    write_uint(out, read.number.into());
    write_key(out, &read.execution);
    write_bin(out, &encode_broadcast(&read.schema(), &[])?);
    write_names(out, &read.sources);
    write_names(out, &read.destinations);
    Ok(())
}

pub fn decode_read(reader: &mut Reader<'_>) -> Result<ShuffleReadExec> {
    let (number, execution, (schema, _)) = (read_u32(reader)?, read_key(reader)?, decode_broadcast(reader.bin()?)?);
    Ok(ShuffleReadExec::new(number, execution, schema, read_names(reader)?, read_names(reader)?))
}

fn write_names(out: &mut Vec<u8>, names: &[ReplicasetName]) {
    write_array_len(out, names.len());
    names.iter().for_each(|name| write_str(out, name.as_str()));
}

fn read_names(reader: &mut Reader<'_>) -> Result<Vec<ReplicasetName>> {
    (0..reader.array_len()?).map(|_| Ok(reader.str()?.into())).collect()
}
