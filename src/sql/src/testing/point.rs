//! The point path on an in-memory cluster: simulates how routers and storages execute the operations of a `PointPlan`.

use super::MemoryCluster;
use super::operations::{change_of, values_of};
use crud::RowWriter;
use crud::wire::{Op, OpKind};
use model::msgpack::Reader;
use model::{BucketId, Result, Table, Value};
use sql_cluster::result::{RowSet, StatementResult};
use sql_cluster::{Bound, BucketRange, KeyRange, RowChange, ScanRequest};
use sql_front::parse;
use sql_front::point::{BindOutcome, BoundPlan, PointPlan, recognise};
use std::sync::Arc;
use std::time::Instant;

/// Executes a point statement; None when the statement needs the engine.
pub async fn run(
    cluster: &MemoryCluster,
    text: &str,
    params: &[Value],
    deadline: Instant,
) -> Result<Option<StatementResult>> {
    let schema = cluster.node(0).schema();
    let Ok(parsed) = parse(text) else { return Ok(None) };
    let Some(plan) = recognise(&parsed, &*schema) else { return Ok(None) };
    let bucket_count = match &plan.layout.table.distribution {
        model::Distribution::Sharded { tier, .. } => schema.bucket_count(tier).unwrap_or(0),
        model::Distribution::Global => 0,
    };
    let (mut raw, mut bound) = (Vec::new(), BoundPlan::default());
    Value::Array(params.to_vec()).write_external(&mut raw);
    if plan.bind(&raw, &RowWriter::new(&plan.layout, bucket_count), &mut bound)? == BindOutcome::NeedsEngine {
        return Ok(None);
    }
    let point = Point { cluster, plan: &plan, bound: &bound, deadline };
    point.run().await.map(Some)
}

struct Point<'a> {
    cluster: &'a MemoryCluster,
    plan: &'a PointPlan,
    bound: &'a BoundPlan,
    deadline: Instant,
}

impl Point<'_> {
    fn table(&self) -> &Arc<Table> {
        &self.plan.layout.table
    }

    async fn run(&self) -> Result<StatementResult> {
        let (mut rows, mut count, mut changes) = (Vec::new(), 0, Vec::new());
        for at in 0..self.bound.len() {
            let mut operation = Vec::new();
            self.plan.write_operation(self.bound, at, &mut operation);
            let op = Op::read(&mut Reader::new(&operation))?;
            let bucket = self.bound.item(at).1;
            if op.verb == OpKind::Get {
                if let Some(tuple) = self.get(&self.key(&op)?, bucket).await? {
                    count += usize::from(self.plan.write_row(self.bound, &tuple, &mut rows)?);
                }
            } else {
                changes.extend(self.change(&op, bucket).await?);
            }
        }
        match self.plan.columns() {
            Some(columns) => Ok(StatementResult::Rows(RowSet { columns: columns.clone(), rows, count })),
            None => self.cluster.node(0).write(self.table(), changes, self.deadline).await.map(StatementResult::Count),
        }
    }

    async fn change(&self, op: &Op<'_>, bucket: BucketId) -> Result<Option<RowChange>> {
        let mut old = Vec::new();
        if op.verb == OpKind::Update {
            let Some(tuple) = self.get(&self.key(op)?, bucket).await? else { return Ok(None) };
            old = self.plan.layout.values_of_stored(&tuple)?;
        }
        change_of(self.table(), op, old).map(Some)
    }

    fn key(&self, op: &Op<'_>) -> Result<Vec<Value>> {
        values_of(self.table(), op.payload, &self.table().primary_key)
    }

    async fn get(&self, key: &[Value], bucket: BucketId) -> Result<Option<Vec<u8>>> {
        let placement = self.cluster.node(0).schema().placement(&super::TIER.into());
        let owner = placement.iter().position(|range| range.buckets.contains(bucket)).unwrap_or(0);
        let bound = Some(Bound { values: key.to_vec(), inclusive: true });
        let request = ScanRequest {
            table: self.table().clone(),
            index: 0,
            buckets: vec![BucketRange::new(bucket, bucket)],
            ranges: vec![KeyRange { lower: bound.clone(), upper: bound, bucket: None }],
            descending: false,
            count_only: false,
            columns: Vec::new(),
            rows_max: Some(1),
        };
        let node = self.cluster.node(owner);
        let read_view = node.read_view(vec![request.table.id], 1, None);
        let mut scan = node.scan(request, read_view).await?;
        Ok(scan.next().await?.map(|batch| batch.bytes))
    }
}
