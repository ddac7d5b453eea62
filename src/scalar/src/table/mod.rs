//! The table of casts, operators and functions, with one entry for each overload.

mod signature;

pub use signature::{Parameter, Pattern, Signature};

use crate::Base;
use crate::call::Body;
use foldhash::HashMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    Immutable,
    /// The result also depends on the session or the transaction.
    Stable,
    Volatile,
}

/// Where a cast applies. Each context allows the casts of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    Implicit,
    Assignment,
    Explicit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Function,
    Operator,
    Cast(CastContext),
    /// Implements a syntax, such as a subscript, and cannot be called by its name.
    Syntax,
    Aggregate,
    /// An aggregate whose last argument is written in WITHIN GROUP.
    OrderedSetAggregate,
    Window,
}

/// One overload. It is immutable, and returns NULL for a NULL argument, unless it says otherwise.
pub struct Entry {
    /// The permanent name of the overload, such as `left(text,int4)`, `+(date,int4)` or `::int8(int4)`.
    pub id: String,
    pub kind: Kind,
    pub signature: Signature,
    pub volatility: Volatility,
    /// Whether a NULL argument gives NULL without a call of the body.
    pub is_strict: bool,
    /// None if the executor supplies it, as for an aggregate or `nextval`.
    pub body: Option<Body>,
    /// Whether PostgreSQL's catalog lacks it. Such an entry is tried only for a call that no other takes.
    pub is_lenient: bool,
}

impl Entry {
    pub(crate) fn stable(&mut self) -> &mut Self {
        self.volatility = Volatility::Stable;
        self
    }

    pub(crate) fn volatile(&mut self) -> &mut Self {
        self.volatility = Volatility::Volatile;
        self
    }

    pub(crate) fn called_on_null(&mut self) -> &mut Self {
        self.is_strict = false;
        self
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id)
    }
}

/// Its maps have positions in `entries`.
#[derive(Default)]
pub struct Table {
    entries: Vec<Entry>,
    by_id: HashMap<String, usize>,
    by_name: HashMap<String, Vec<usize>>,
    casts: HashMap<(Base, Base), usize>,
}

impl Table {
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn by_id(&self, id: &str) -> Option<&Entry> {
        self.by_id.get(id).map(|position| &self.entries[*position])
    }

    /// The overloads of a function or an operator that PostgreSQL has.
    pub fn by_name(&self, name: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        self.overloads(name).filter(|entry| !entry.is_lenient)
    }

    /// The overloads that `by_name` leaves out.
    pub fn lenient_by_name(&self, name: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        self.overloads(name).filter(|entry| entry.is_lenient)
    }

    fn overloads(&self, name: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        self.by_name.get(name).into_iter().flatten().map(|position| &self.entries[*position])
    }

    /// The cast from a type to itself applies a modifier.
    pub fn find_cast(&self, source: Base, target: Base) -> Option<&Entry> {
        self.casts.get(&(source, target)).map(|position| &self.entries[*position])
    }

    pub(crate) fn function(&mut self, signature: &str, body: Body) -> &mut Entry {
        self.add(Kind::Function, signature, Some(body))
    }

    pub(crate) fn operator(&mut self, signature: &str, body: Body) -> &mut Entry {
        self.add(Kind::Operator, signature, Some(body))
    }

    pub(crate) fn syntax(&mut self, signature: &str, body: Body) -> &mut Entry {
        self.add(Kind::Syntax, signature, Some(body))
    }

    /// Casts that only print or parse a value need no entry.
    pub(crate) fn cast(&mut self, context: CastContext, source: &str, target: &str, body: Body) -> &mut Entry {
        let name = target.trim_matches('"');
        self.add(Kind::Cast(context), &format!("::{name}({source}) -> {target}"), Some(body))
    }

    /// Adds the function that fits a value to the modifier of the call's result type. Its second argument says whether
    /// the cast is explicit.
    pub(crate) fn modifier(&mut self, ty: &str, body: Body) -> &mut Entry {
        self.add(Kind::Cast(CastContext::Implicit), &format!("::{ty}({ty}, bool) -> {ty}"), Some(body))
    }

    /// Adds an entry whose body the executor supplies.
    pub(crate) fn declare(&mut self, kind: Kind, signature: &str) -> &mut Entry {
        self.add(kind, signature, None)
    }

    /// Makes lenient the entries that `register` adds.
    pub(crate) fn add_lenient(&mut self, register: impl FnOnce(&mut Self)) {
        let start = self.entries.len();
        register(self);
        self.entries[start..].iter_mut().for_each(|entry| entry.is_lenient = true);
    }

    /// The declarations are constants, so any test finds a malformed or repeated one.
    fn add(&mut self, kind: Kind, declaration: &str, body: Option<Body>) -> &mut Entry {
        let Some(signature) = Signature::parse(declaration) else { unreachable!("malformed: {declaration}") };
        let (id, position) = (signature.to_string(), self.entries.len());
        assert!(self.by_id.insert(id.clone(), position).is_none(), "repeated: {declaration}");
        match (kind, signature.parameters.first().and_then(|first| first.pattern.exact()), &signature.result) {
            (Kind::Cast(_), Some(source), Pattern::Exact(target)) => {
                self.casts.insert((source.base(), target.base()), position);
            }
            (Kind::Cast(_) | Kind::Syntax, ..) => {}
            _ => self.by_name.entry(signature.name.clone()).or_default().push(position),
        }
        let volatility = Volatility::Immutable;
        self.entries.push(Entry { id, kind, signature, volatility, is_strict: true, body, is_lenient: false });
        &mut self.entries[position]
    }
}
