//! Physical plans: the operators that the executor runs, on the router and in fragments on the storages.

use crate::expr::KernelLoader;
use crate::probes::Probe;
use crate::relation::{Aggregate, JoinKind, RowRange, SortKey, Window};
use crate::statistics::TableStatistics;
use crate::{Expr, Slot};
use crud::change::ChangeColumns;
use model::{Result, Table, TableId};
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

/// The maximum number of slots. Every execution allocates them all.
pub(crate) const SLOTS_MAX: usize = 8_192;

/// A compiled query. It is valid while the definitions of its tables stay the same, whatever buckets move.
#[derive(Debug)]
pub struct Plan {
    pub(crate) slot_count: usize,
    /// The expressions that read only arguments. They are evaluated once, before the operators run.
    pub(crate) constants: Vec<(Slot, Expr)>,
    pub(crate) root: Node,
    /// The slots of the result's columns.
    pub(crate) outputs: Vec<Slot>,
    /// The maximum number of times that an execution waits for storages.
    pub(crate) rounds_max: usize,
    pub tables: Vec<Arc<Table>>,
    pub wide_scans: Vec<WideScan>,
    /// The statistics that each table had when the plan was chosen; empty if no others would change the choice.
    pub statistics: Vec<(Arc<Table>, Option<Arc<TableStatistics>>)>,
    pub(crate) probes: Vec<Probe>,
    /// The estimated number of index entries that an execution reads.
    pub estimated_cost: f64,
    /// An estimate of the plan's memory.
    pub size_bytes: usize,
}

/// A scan that is expected to read much of its table.
#[derive(Clone, Debug)]
pub struct WideScan {
    pub table: Arc<Table>,
    /// Whether it reads all rows, with no LIMIT to stop it.
    pub is_full: bool,
    /// The positions of the columns of an index with which it would read far fewer.
    pub better_index: Option<Vec<usize>>,
}

/// A physical operator of a plan.
///
/// A storage of an older build refuses a fragment with a variant that it does not know, but ignores unknown fields. So
/// a new field, here or in any part of a fragment, must not affect the result.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Node {
    Single,
    Scan(Box<Scan>),
    /// Like `Scan`, but returns only the first row with each value of the column after the prefix.
    DistinctScan(Box<Scan>),
    Filter {
        input: Box<Node>,
        condition: Expr,
    },
    Compute {
        input: Box<Node>,
        values: Vec<(Slot, Expr)>,
    },
    Join(Box<Join>),
    Sort(Box<Sort>),
    Limit {
        input: Box<Node>,
        rows: RowRange,
    },
    Aggregate {
        input: Box<Node>,
        groups: Vec<Slot>,
        aggregates: Vec<Aggregate>,
        /// The slots by which the input is sorted. The groups so far are returned whenever one of them changes.
        #[serde(default)]
        presorted: Vec<Slot>,
    },
    Append(Vec<Node>),
    Merge(Box<Merge>),
    /// Counts the rows of its input, for EXPLAIN ANALYZE.
    Counted {
        input: Box<Node>,
        counter: Counter,
    },
    /// Computes window functions over sorted rows, which consist of `slots`. Occurs only on the router.
    #[serde(skip)]
    Window {
        input: Box<Node>,
        window: Box<Window>,
        slots: Vec<Slot>,
    },
    /// Occurs only on the router.
    #[serde(skip)]
    Recursion(Box<Recursion>),
    /// The rows that the last step of the enclosing `Recursion` has found.
    #[serde(skip)]
    WorkTable {
        slots: Vec<Slot>,
    },
    /// Runs a fragment on the storages and returns its rows. Occurs only on the router.
    #[serde(skip)]
    Gather(Box<Gather>),
    /// Returns the first rows of a join without reading all its outer rows. Occurs only on the router.
    #[serde(skip)]
    Page(Box<Page>),
    /// The outer rows of the enclosing `Page`: as many as its slot `count` says. Sets that slot to TRUE if there may be
    /// more.
    #[serde(skip)]
    PageInput {
        input: Box<Node>,
        count: Slot,
        /// The estimated number of all outer rows.
        estimated_rows: f64,
    },
}

/// Reads rows through an index: equalities on its first columns, then a range of the next column.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Scan {
    pub table: TableId,
    /// The id of the index; 0 is the primary one.
    pub index: u32,
    pub prefix: Vec<KeyValues>,
    pub range: Range,
    /// The order in which the rows must come, if any. `nulls_first` applies to the column of `range`.
    pub order: Option<ScanOrder>,
    /// The source of each column of the sharding key, for the primary index of a sharded table, which begins with the
    /// bucket. None if the scan must visit every bucket.
    pub sharding_key: Option<Vec<KeySource>>,
    /// The position and the slot of each column to decode.
    pub columns: Vec<(usize, Slot)>,
}

/// The values that a column of a key may have.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum KeyValues {
    One(Expr),
    /// Any value of the list that this expression gives, as in `column IN (...)`.
    Any(Expr),
    /// Like `One`, but NULL matches NULL, as in `column IS NULL`.
    NotDistinct(Expr),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Range {
    pub lower: Option<Bound>,
    pub upper: Option<Bound>,
    /// A LIKE pattern. Its leading characters bound the range, which then has no other bounds.
    pub pattern: Option<Expr>,
    /// Whether a range without bounds and a pattern still skips NULLs.
    #[serde(default)]
    pub excludes_nulls: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bound {
    pub value: Expr,
    pub is_inclusive: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ScanOrder {
    pub descending: bool,
    pub nulls_first: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum KeySource {
    /// The column at this position of the scan's prefix.
    Prefix(usize),
    Value(Expr),
    /// The column of the scan's range, which is an integer. The scan tries its values one by one.
    Range,
}

/// A nested-loop join: runs `inner` for each row of `outer`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Join {
    pub outer: Node,
    pub inner: Node,
    pub kind: JoinKind,
    /// The slots that `outer` fills and that are read afterwards.
    pub outer_slots: Vec<Slot>,
    /// The slots that `inner` fills and that are read afterwards.
    pub inner_slots: Vec<Slot>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Sort {
    pub input: Node,
    pub keys: Vec<SortKey>,
    /// The number of leading keys by which the input is already sorted.
    pub presorted: usize,
    /// If set, only the rows up to the end of this range are returned.
    pub limit: Option<RowRange>,
    /// The slots that make up a row.
    pub slots: Vec<Slot>,
}

/// Merges inputs that are sorted by the same keys, and reads from each only about as much as is consumed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Merge {
    pub inputs: Vec<Node>,
    /// If set, each input runs once for each item of this list, with the item in this slot.
    pub list: Option<(Expr, Slot)>,
    pub keys: Vec<SortKey>,
    /// The number of rows that are probably consumed.
    pub expected_rows: u32,
    /// The slots that make up a row.
    pub slots: Vec<Slot>,
}

/// Returns the rows of `first`, and then those of `step` for the rows found last, until it finds none.
#[derive(Debug)]
pub(crate) struct Recursion {
    pub first: Node,
    pub step: Node,
    /// The slots that both inputs fill, and those of the `WorkTable` in `step`.
    pub slots: Vec<Slot>,
    pub work_slots: Vec<Slot>,
    /// Whether rows that were found before are dropped.
    pub is_distinct: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Counter {
    pub id: u32,
    /// The estimated rows of one run.
    pub estimated_rows: f64,
}

/// Returns the first rows of joins on the router, of which operators above them may drop some. Joins as many outer rows
/// as it expects to need, and starts again with more until there are enough.
#[derive(Debug)]
pub(crate) struct Page {
    pub input: Node,
    /// The query's OFFSET and LIMIT. The first OFFSET + LIMIT rows are returned.
    pub rows: RowRange,
    /// The slot with the number of outer rows to read.
    pub count: Slot,
    /// The number of outer rows that the first attempt reads for each row that it needs.
    pub outer_rows_per_row: usize,
    /// The slots that make up a row.
    pub slots: Vec<Slot>,
}

/// Runs a fragment on the storages, and returns its rows.
#[derive(Debug)]
pub(crate) struct Gather {
    pub fragment: Arc<Fragment>,
    pub routing: Routing,
}

/// The instances that run a fragment.
#[derive(Clone, Debug)]
pub(crate) enum Routing {
    /// The router itself: the fragment reads only global tables.
    Local,
    /// The replicasets that own the buckets of these sharding keys.
    Keys(Arc<Table>, Vec<KeyValues>),
    /// All replicasets that store the table.
    All(Arc<Table>),
}

/// The part of a plan that a storage runs, without yielding.
#[derive(Debug, Serialize, Deserialize)]
pub struct Fragment {
    /// The key under which storages cache the fragment. It is not a hash, so no other fragment can be made to match it.
    pub id: u128,
    pub(crate) root: Node,
    pub(crate) slot_count: usize,
    /// The slots whose values the router sends, and those of the rows that come back.
    pub(crate) inputs: Vec<Slot>,
    pub(crate) outputs: Vec<Slot>,
    /// The id and the version of each table.
    pub(crate) tables: Vec<(TableId, u64)>,
    pub reads_global_tables: bool,
    /// Whether the router understands a response that ends with the number of rows read.
    #[serde(default)]
    pub(crate) reports_rows_read: bool,
    /// The table to change and the meaning of the rows, if they describe an UPDATE or DELETE.
    pub changes: Option<(TableId, ChangeColumns)>,
    #[serde(skip)]
    pub(crate) encoded: Vec<u8>,
    /// Whether some storage has been sent `encoded`.
    #[serde(skip)]
    pub(crate) was_sent: AtomicBool,
}

impl Plan {
    /// The number of operators that read a table.
    pub fn scan_count(&self, table: TableId) -> usize {
        let mut count = 0;
        self.root.visit(&mut |node| count += usize::from(node.as_scan().is_some_and(|scan| scan.table == table)));
        count
    }

    /// Whether every execution reads from all replicasets that store this table.
    pub fn visits_all_owners_of(&self, table: &Table) -> bool {
        let is_of_same_owners = |own: &Table| own.has_same_tiering(table);
        matches!(self.root.first_gather(), Some(Gather { routing: Routing::All(own), .. }) if is_of_same_owners(own))
    }
}

impl Fragment {
    /// Creates a fragment whose other fields are filled in when the whole plan is known.
    pub(crate) fn new(root: Node) -> Self {
        static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));
        static COUNT: AtomicU64 = AtomicU64::new(0);
        Self {
            id: u128::from(*PROCESS) << 64 | u128::from(COUNT.fetch_add(1, Ordering::Relaxed)),
            root,
            slot_count: 0,
            inputs: Vec::new(),
            outputs: Vec::new(),
            tables: Vec::new(),
            reads_global_tables: false,
            reports_rows_read: true,
            changes: None,
            encoded: Vec::new(),
            was_sent: AtomicBool::new(false),
        }
    }

    /// Decodes a fragment that a router has sent. Needs a deep stack.
    ///
    /// Errors: `Argument` for malformed bytes, and those of `load`.
    pub fn decode(bytes: &[u8], load: KernelLoader<'_>) -> Result<Self> {
        let mut fragment: Fragment = wire::message::decode_tree(bytes)?;
        if fragment.slot_count > SLOTS_MAX {
            return Err(crate::value::malformed_error());
        }
        fragment.root.load_kernels(load)?;
        Ok(fragment)
    }

    /// An estimate of the memory of a decoded fragment.
    pub fn size_bytes(encoded_bytes: usize) -> usize {
        size_of::<Fragment>() + encoded_bytes * 12
    }
}

impl KeyValues {
    pub fn expr(&self) -> &Expr {
        let (KeyValues::One(expr) | KeyValues::Any(expr) | KeyValues::NotDistinct(expr)) = self;
        expr
    }

    fn expr_mut(&mut self) -> &mut Expr {
        let (KeyValues::One(expr) | KeyValues::Any(expr) | KeyValues::NotDistinct(expr)) = self;
        expr
    }

    /// The same kind of values, given by another expression.
    pub fn with(&self, expr: Expr) -> Self {
        match self {
            KeyValues::One(_) => KeyValues::One(expr),
            KeyValues::Any(_) => KeyValues::Any(expr),
            KeyValues::NotDistinct(_) => KeyValues::NotDistinct(expr),
        }
    }

    pub fn is_single(&self) -> bool {
        !matches!(self, KeyValues::Any(_))
    }
}

impl Scan {
    pub fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        let sharding_key = self.sharding_key.iter_mut().flatten().filter_map(|source| match source {
            KeySource::Value(expr) => Some(expr),
            KeySource::Prefix(_) | KeySource::Range => None,
        });
        self.prefix.iter_mut().map(KeyValues::expr_mut).chain(self.range.exprs_mut()).chain(sharding_key).collect()
    }
}

impl Range {
    pub fn is_open(&self) -> bool {
        self.lower.is_none() && self.upper.is_none() && self.pattern.is_none() && !self.excludes_nulls
    }

    pub fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.lower.iter_mut().chain(&mut self.upper).map(|bound| &mut bound.value).chain(&mut self.pattern)
    }
}

impl Node {
    /// The inputs of an operator; for a gather, the root of its fragment.
    pub fn inputs(&self) -> Vec<&Node> {
        match self {
            Node::Single | Node::Scan(_) | Node::DistinctScan(_) | Node::WorkTable { .. } => Vec::new(),
            Node::Filter { input, .. } | Node::Compute { input, .. } | Node::Counted { input, .. } => vec![input],
            Node::Merge(merge) => merge.inputs.iter().collect(),
            Node::Recursion(recursion) => vec![&recursion.first, &recursion.step],
            Node::Limit { input, .. } | Node::Aggregate { input, .. } => vec![input],
            Node::Sort(sort) => vec![&sort.input],
            Node::Join(join) => vec![&join.outer, &join.inner],
            Node::Append(inputs) => inputs.iter().collect(),
            Node::Gather(gather) => vec![&gather.fragment.root],
            Node::Page(page) => vec![&page.input],
            Node::PageInput { input, .. } | Node::Window { input, .. } => vec![input],
        }
    }

    pub fn visit<'n>(&'n self, visitor: &mut dyn FnMut(&'n Node)) {
        visitor(self);
        self.inputs().into_iter().for_each(|input| input.visit(visitor));
    }

    pub fn as_scan(&self) -> Option<&Scan> {
        if let Node::Scan(scan) | Node::DistinctScan(scan) = self { Some(scan) } else { None }
    }

    /// Whether a gather may run after other operators, so that it needs a round of messages of its own.
    pub fn has_later_gathers(&self) -> bool {
        let mut gathers = 0;
        self.visit(&mut |node| gathers += usize::from(matches!(node, Node::Gather(_))));
        gathers > usize::from(self.first_gather().is_some())
    }

    /// The gather that runs first, if no other operator runs before it.
    pub fn first_gather(&self) -> Option<&Gather> {
        match self {
            Node::Single | Node::Scan(_) | Node::DistinctScan(_) | Node::Merge(_) => None,
            Node::Page(_) | Node::PageInput { .. } | Node::Recursion(_) | Node::WorkTable { .. } => None,
            Node::Counted { input, .. } | Node::Window { input, .. } => input.first_gather(),
            Node::Gather(gather) => Some(gather),
            Node::Filter { input, .. } | Node::Compute { input, .. } => input.first_gather(),
            Node::Limit { input, .. } | Node::Aggregate { input, .. } => input.first_gather(),
            Node::Sort(sort) => sort.input.first_gather(),
            Node::Join(join) => join.outer.first_gather(),
            Node::Append(inputs) => inputs.first()?.first_gather(),
        }
    }

    fn load_kernels(&mut self, load: KernelLoader<'_>) -> Result<()> {
        let (exprs, inputs): (Vec<&mut Expr>, Vec<&mut Node>) = match self {
            Node::Single | Node::Gather(_) | Node::Page(_) | Node::PageInput { .. } => (Vec::new(), Vec::new()),
            Node::Recursion(_) | Node::WorkTable { .. } | Node::Window { .. } => (Vec::new(), Vec::new()),
            Node::Scan(scan) | Node::DistinctScan(scan) => (scan.exprs_mut(), Vec::new()),
            Node::Counted { input, .. } => (Vec::new(), vec![input]),
            Node::Merge(merge) => {
                (merge.list.iter_mut().map(|(list, _)| list).collect(), merge.inputs.iter_mut().collect())
            }
            Node::Filter { input, condition } => (vec![condition], vec![input]),
            Node::Compute { input, values } => (values.iter_mut().map(|(_, value)| value).collect(), vec![input]),
            Node::Limit { input, rows } => (vec![&mut rows.offset, &mut rows.count], vec![input]),
            Node::Aggregate { input, aggregates, .. } => {
                (aggregates.iter_mut().map(|one| &mut one.argument).collect(), vec![input])
            }
            Node::Sort(sort) => {
                let limit = sort.limit.iter_mut().flat_map(|rows| [&mut rows.offset, &mut rows.count]);
                (limit.collect(), vec![&mut sort.input])
            }
            Node::Join(join) => (Vec::new(), vec![&mut join.outer, &mut join.inner]),
            Node::Append(inputs) => (Vec::new(), inputs.iter_mut().collect()),
        };
        exprs.into_iter().try_for_each(|expr| expr.load_kernels(load))?;
        inputs.into_iter().try_for_each(|input| input.load_kernels(load))
    }
}
