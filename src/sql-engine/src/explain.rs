//! Formats plans for EXPLAIN: the nodes that run on the router, and below each gather those that run on the storages.

use crate::plan::workarounds::hide_properties::HidePropertiesExec;
use crate::planner::Planner;
use crate::run::frames::ProducerRun;
use crate::run::gather::{FragmentRunStats, GatherExec};
use crate::run::lookups::CollectKeysExec;
use crate::run::spill::SpillExec;
use crate::run::split_batches::SplitBatchesExec;
use crate::run::unions::BranchesInTurnExec;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::display::DisplayableExecutionPlan;
use datafusion::scalar::ScalarValue;
use generics::Tree;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Formats a plan for EXPLAIN: one line per node, indented by two spaces per level.
pub fn plan_lines(plan: &Arc<dyn ExecutionPlan>) -> Vec<String> {
    lines(&DisplayableExecutionPlan::new(&**plan).indent(false).to_string())
}

/// Formats a plan for EXPLAIN ANALYZE: the local nodes with their metrics, then the work of each replicaset.
pub fn analyzed_lines(plan: &Arc<dyn ExecutionPlan>) -> Vec<String> {
    let mut out = lines(&DisplayableExecutionPlan::with_metrics(&**plan).indent(false).to_string());
    let mut gathers = 0;
    let visited = plan.apply(&mut |node| {
        if let Some(gather) = node.downcast_ref::<GatherExec>() {
            gathers += 1;
            out.extend(gather_lines(gathers, gather.finished_fragment_runs()));
        }
        Ok(TreeNodeRecursion::Continue)
    });
    debug_assert!(visited.is_ok(), "the visitor does not fail");
    out
}

/// Replaces the calls of a planner's kernels in the lines of a plan with the expressions that they compute.
pub fn with_printed_kernels(
    mut lines: Vec<String>,
    plan: &Arc<dyn ExecutionPlan>,
    planner: Option<&dyn Planner>,
) -> Vec<String> {
    let printed = |expr: &Arc<dyn PhysicalExpr>| {
        let [_, definition, inputs @ ..] = expr.downcast_ref::<ScalarFunctionExpr>()?.args() else { return None };
        let ScalarValue::Binary(Some(definition)) = definition.downcast_ref::<Literal>()?.value() else { return None };
        planner?.print_call(definition, &inputs.iter().map(ToString::to_string).collect::<Vec<_>>())
    };
    // An outer call comes first, and leaves the texts of its inputs as they are.
    let mut replace = |expr: &Arc<dyn PhysicalExpr>| {
        model::budget::checkpoint();
        if let Some((old, new)) = printed(expr).map(|new| (expr.to_string(), new)) {
            lines.iter_mut().for_each(|line| *line = line.replace(&old, &new));
        }
        Ok(TreeNodeRecursion::Continue)
    };
    let visited = plan.apply(&mut |node| node.apply_expressions(&mut |expr| expr.apply(&mut replace)));
    debug_assert!(visited.is_ok(), "the visitor does not fail");
    lines
}

/// Whether analyzed lines may have values of rows: a sort with a limit prints the last key that it has kept.
pub fn may_quote_rows(lines: &[String]) -> bool {
    lines.iter().any(|line| line.trim_start().starts_with("SortExec: TopK"))
}

/// Formats a plan that may contain values which the user may not read. Shows only the node names, without expressions
/// and without the buckets and replicasets that the expressions selected.
pub fn redacted_lines(plan: &Arc<dyn ExecutionPlan>) -> Vec<String> {
    let (mut text, mut left) = (String::new(), vec![(0, plan)]);
    while let Some((depth, node)) = left.pop() {
        let line = DisplayableExecutionPlan::new(&**node).one_line().to_string();
        let name = if node.is::<GatherExec>() { "Gather" } else { line.split([':', '\n']).next().unwrap_or_default() };
        text.extend(["  ".repeat(depth).as_str(), name, "\n"]);
        left.extend(node.children().into_iter().rev().map(|child| (depth + 1, child)));
    }
    let mut out = lines(&text);
    out.push("Details are not shown: they may hold values of tables that you may not read".into());
    out
}

/// Returns the first line of EXPLAIN ANALYZE. The memory is that of the router.
pub fn analyze_summary_line(rows: usize, elapsed: Duration, memory_bytes: usize) -> String {
    format!("Query: rows={rows}, time={}, memory={memory_bytes}", show_time(elapsed.as_micros() as u64))
}

/// Describes the stages of a gather: its shuffles in their order, and then its own fragment.
fn gather_lines(gather: usize, runs: Vec<FragmentRunStats>) -> Vec<String> {
    let mut shuffles: BTreeMap<u32, Vec<FragmentRunStats>> = BTreeMap::new();
    for ProducerRun { shuffle, replicaset, summary } in runs.iter().flat_map(|run| run.summary.producers.clone()) {
        shuffles.entry(shuffle).or_default().push(FragmentRunStats { replicaset, is_local: false, summary });
    }
    let earlier = shuffles.into_iter().flat_map(|(shuffle, runs)| stage_lines(&format!("Shuffle {shuffle}"), runs));
    earlier.chain(stage_lines(&format!("Gather {gather}"), runs)).collect()
}

/// Describes a stage: its totals, and then its run on each replicaset.
fn stage_lines(stage: &str, mut runs: Vec<FragmentRunStats>) -> Vec<String> {
    runs.sort_by(|a, b| a.replicaset.cmp(&b.replicaset));
    let Some(slowest) = runs.iter().max_by_key(|run| run.summary.elapsed_us) else { return Vec::new() };
    let all = || runs.iter().map(|run| &run.summary);
    let (rows, bytes): (u64, u64) = (all().map(|run| run.rows).sum(), all().map(|run| run.bytes).sum());
    let memory = all().map(|run| run.memory_bytes).max().unwrap_or_default();
    // An instance of an earlier release does not tell its name.
    let name = Some(slowest.summary.instance.as_str()).filter(|name| !name.is_empty());
    let (name, time) = (name.unwrap_or(slowest.replicaset.as_str()), show_time(slowest.summary.elapsed_us));
    let totals = format!("Stage of {stage}: rows={rows}, bytes={bytes}, memory={memory}, slowest={name} ({time})");
    std::iter::once(totals).chain(runs.iter().flat_map(|run| run_lines(stage, run))).collect()
}

fn run_lines(stage: &str, run: &FragmentRunStats) -> Vec<String> {
    let summary = &run.summary;
    let head = match run.is_local {
        true => format!("{stage}, {} (here): rows={}", run.replicaset, summary.rows),
        false => format!("{stage}, {}: rows={}, bytes={}", run.replicaset, summary.rows, summary.bytes),
    };
    let (time, memory, instance) = (show_time(summary.elapsed_us), summary.memory_bytes, &summary.instance);
    let mut out = vec![match instance.is_empty() {
        true => format!("{head}, time={time}"),
        false => format!("{head}, time={time}, memory={memory}, instance={instance}"),
    }];
    out.extend(summary.plan.iter().flat_map(|plan| lines(plan)).map(|line| format!("  {line}")));
    out
}

fn show_time(micros: u64) -> String {
    format!("{}.{:03} ms", micros / 1000, micros % 1000)
}

/// Splits a formatted plan into lines, leaving out the nodes that only pass rows through.
fn lines(text: &str) -> Vec<String> {
    const HIDDEN: [&str; 6] = [
        "CooperativeExec",
        HidePropertiesExec::NAME,
        SplitBatchesExec::NAME,
        SpillExec::NAME,
        CollectKeysExec::NAME,
        BranchesInTurnExec::NAME,
    ];
    let mut hidden: Vec<usize> = Vec::new();
    let mut out = Vec::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        hidden.retain(|at| *at < indent);
        if HIDDEN.iter().any(|name| line.trim_start().starts_with(name)) {
            hidden.push(indent);
            continue;
        }
        let line = match line.trim_start().starts_with("HashJoinExec") {
            // This filter is only the join's cancellation check.
            true => line.replacen(", filter=true", "", 1),
            false => line.to_owned(),
        };
        out.push(line.trim_end().get(hidden.len() * 2..).unwrap_or_default().to_owned());
    }
    out
}
