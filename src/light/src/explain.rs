//! Describes a plan for EXPLAIN, one operator in each line. It shows no values, so it reveals nothing that a view hides.

use crate::RowCounts;
use crate::plan::{Counter, KeySource, Node, Plan, Routing, Scan};
use crate::relation::{JoinKind, SubqueryKind};

impl Plan {
    pub fn explain(&self) -> Vec<String> {
        let mut lines = Vec::new();
        self.describe_tree(&self.root, 0, &|_| String::new(), &mut lines);
        lines
    }

    /// Like `explain`, with the counts of `analyze`. Estimates tell how frequent a value is among all rows of a table,
    /// so they are only for those who may read it.
    pub fn explain_analyzed(&self, counts: &RowCounts, shows_estimates: bool) -> Vec<String> {
        let mut rows_read = 0;
        self.root.visit(&mut |node| {
            if let Node::Counted { input, counter } = node {
                rows_read += input.as_scan().map_or(0, |_| counts.of(counter.id).rows);
            }
        });
        let note = |counter: &Counter| {
            let (count, estimate) = (counts.of(counter.id), counter.estimated_rows.ceil());
            let estimate = if shows_estimates { format!("estimated rows={estimate}, ") } else { String::new() };
            format!(" ({estimate}actual rows={}, runs={})", count.rows, count.runs)
        };
        let mut lines = vec![format!("rows read: {rows_read}")];
        self.describe_tree(&self.root, 0, &note, &mut lines);
        lines
    }

    fn describe_tree(&self, mut node: &Node, depth: usize, note: &dyn Fn(&Counter) -> String, lines: &mut Vec<String>) {
        let mut innermost = None;
        while let Node::Counted { input, counter } = node {
            (node, innermost) = (input, Some(counter));
        }
        lines.push(format!("{}{}{}", "  ".repeat(depth), self.describe(node), innermost.map(note).unwrap_or_default()));
        node.inputs().into_iter().for_each(|input| self.describe_tree(input, depth + 1, note, lines));
    }

    fn describe(&self, node: &Node) -> String {
        match node {
            Node::Single => "one row".into(),
            Node::Scan(scan) => self.describe_scan(scan),
            Node::DistinctScan(scan) => format!("distinct values in a {}", self.describe_scan(scan)),
            Node::Counted { input, .. } => self.describe(input),
            Node::Merge(merge) if merge.list.is_some() => "merge in order, for each value of a list".into(),
            Node::Merge(_) => "merge in order".into(),
            Node::Recursion(_) => "recursive union".into(),
            Node::WorkTable { .. } => "rows of the last step".into(),
            Node::Filter { .. } => "filter".into(),
            Node::Compute { .. } => "compute".into(),
            Node::Join(join) => {
                let kind = match join.kind {
                    JoinKind::Inner => "nested loop join",
                    JoinKind::Left => "nested loop left join",
                    JoinKind::Subquery { kind: SubqueryKind::Exists, .. } => "EXISTS subquery",
                    JoinKind::Subquery { kind: SubqueryKind::Scalar(_), .. } => "scalar subquery",
                    JoinKind::Subquery { kind: SubqueryKind::List(_), .. } => "IN subquery",
                };
                format!("{kind}{}", if join.inner.first_gather().is_some() { ", lookups batched" } else { "" })
            }
            Node::Sort(sort) if sort.presorted == sort.keys.len() => "first rows".into(),
            Node::Sort(sort) => {
                let name = if sort.limit.is_some() { "top-k sort" } else { "sort" };
                match sort.presorted {
                    0 => name.into(),
                    keys => format!("{name}, input ordered by {keys} of {} keys", sort.keys.len()),
                }
            }
            Node::Limit { .. } => "limit".into(),
            Node::Aggregate { groups, .. } if groups.is_empty() => "aggregate".into(),
            Node::Aggregate { presorted, .. } if presorted.is_empty() => "aggregate by groups".into(),
            Node::Aggregate { .. } => "aggregate by groups, input ordered".into(),
            Node::Window { .. } => "window".into(),
            Node::Append(_) => "append".into(),
            Node::Page(_) => "first rows of the join, repeated with more outer rows if they are too few".into(),
            Node::PageInput { .. } => "outer rows".into(),
            Node::Gather(gather) => match &gather.routing {
                Routing::Local => "read on this instance".into(),
                Routing::Keys(..) => "gather from the owners of the sharding keys".into(),
                Routing::All(_) => "gather from all replicasets".into(),
            },
        }
    }

    fn describe_scan(&self, scan: &Scan) -> String {
        let Some(table) = self.tables.iter().find(|table| table.id == scan.table) else { return "scan".into() };
        let (index, columns) = match table.indexes.iter().find(|index| index.id == scan.index) {
            Some(index) => (format!("index \"{}\"", index.name), &index.columns),
            None => ("the primary key".to_owned(), &table.primary_key),
        };
        let used = scan.prefix.len() + usize::from(!scan.range.is_open());
        let names: Vec<&str> = columns[..used].iter().map(|at| table.columns[*at].label()).collect();
        let mut line = match (used, scan.range.is_open()) {
            (0, _) => format!("scan of \"{}\" by {index}", table.name),
            (_, true) => format!("lookup in \"{}\" by {index} ({})", table.name, names.join(", ")),
            (_, false) => format!("range scan of \"{}\" by {index} ({})", table.name, names.join(", ")),
        };
        line += match scan.order {
            Some(order) if order.descending => ", descending",
            Some(_) => ", ascending",
            None => "",
        };
        line += match &scan.sharding_key {
            Some(sources) if sources.iter().any(|source| matches!(source, KeySource::Range)) => ", key by key",
            None if scan.index == 0 && !table.is_global() && (used > 0 || scan.order.is_some()) => ", in every bucket",
            _ => "",
        };
        line
    }
}
