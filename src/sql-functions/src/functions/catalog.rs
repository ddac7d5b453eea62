//! Makes the functions and casts of `pgcatalog` callable in plans.
//!
//! Their results depend on the catalog and on the caller, so they are not registered in the session: each query gets
//! instances that are bound to its own view of the catalog. They are never sent to another instance.

use crate::errors::to_datafusion_error;
use crate::functions::catalog_values::{array_from_values, arrow_type_of, value_at};
use crate::functions::{arrays, nullable, wrong_types_error};
use crate::limits::function_memory;
use crate::limits::value_size::{BYTES_MAX, check_allocation};
use crate::types::postgres_type;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::scalar::ScalarValue;
use model::{Code, Error, Value};
use pgcatalog::Catalog;
use pgcatalog::functions::{FUNCTIONS, Function};
use postgres::types::{TYPES, Type};
use sql_cluster::Schema;
use sql_syntax::call::{TYPE_OF, WITH_TYPE_PREFIX};
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

const CAST_PREFIX: &str = "convert_to_";
/// The name of the function with which the binder's plans convert between the OIDs and the names of objects.
pub const CONVERSION: &str = "convert_object_names";

/// Whether a function is bound to a query's catalog.
pub fn reads_catalog(function: &ScalarUDF) -> bool {
    Operation::of(function).is_some() || function.name() == CONVERSION
}

/// The catalog of one query. It is opened when a row or a function first needs it.
pub struct QueryCatalog {
    pub schema: Arc<dyn Schema>,
    opened: OnceLock<Option<Catalog>>,
    is_used: AtomicBool,
}

impl std::fmt::Debug for QueryCatalog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("QueryCatalog")
    }
}

impl QueryCatalog {
    pub fn new(schema: Arc<dyn Schema>) -> Arc<Self> {
        Arc::new(Self { schema, opened: OnceLock::new(), is_used: AtomicBool::new(false) })
    }

    /// The catalog that one of its functions is bound to.
    pub fn of(function: &ScalarUDF) -> Option<Arc<Self>> {
        function.inner().downcast_ref::<CatalogFunction>().map(|function| Arc::clone(&function.catalog))
    }

    /// Returns the catalog, opening it on first use.
    ///
    /// Errors: `Unsupported` outside a query.
    pub fn open(&self) -> DfResult<&Catalog> {
        let missing = || to_datafusion_error(Error::new(Code::Unsupported, "only a query can read the catalog"));
        self.opened.get_or_init(|| self.schema.catalog()).as_ref().ok_or_else(missing)
    }

    pub fn mark_used(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Whether the query has one of the catalog's relations, functions or types.
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Looks up a catalog function, or the function of a cast.
    pub fn function(self: &Arc<Self>, name: &str) -> Option<Arc<ScalarUDF>> {
        let operation = match name.strip_prefix(CAST_PREFIX) {
            Some(to) => Operation::Cast { from: None, to: TYPES.iter().find(|info| info.name == to)?.ty },
            None if name == TYPE_OF => Operation::TypeOf(None),
            None => match name.strip_prefix(WITH_TYPE_PREFIX) {
                Some(oid) => Operation::Mark(Type(oid.parse().ok()?)),
                None => Operation::Call(FUNCTIONS.iter().find(|function| function.name == name)?),
            },
        };
        self.mark_used();
        Some(self.bind(operation))
    }

    pub fn call(self: &Arc<Self>, operation: Operation, args: Vec<Expr>) -> Expr {
        self.bind(operation).call(args)
    }

    fn bind(self: &Arc<Self>, operation: Operation) -> Arc<ScalarUDF> {
        let name = match operation {
            Operation::Call(function) => function.name.to_owned(),
            Operation::Cast { to, .. } => cast_function_name(to),
            Operation::TypeOf(_) => TYPE_OF.to_owned(),
            Operation::Mark(ty) => format!("{WITH_TYPE_PREFIX}{}", ty.0),
        };
        let signature = Signature::user_defined(Volatility::Stable);
        Arc::new(ScalarUDF::from(CatalogFunction { name, operation, catalog: Arc::clone(self), signature }))
    }
}

/// The operation of a catalog function in a plan. The types of its arguments are None for ordinary types, and until
/// `plan::semantics::catalog_types` has inferred them.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Call(&'static Function),
    Cast {
        from: Option<Type>,
        to: Type,
    },
    TypeOf(Option<Type>),
    /// Passes its argument through, and records this PostgreSQL type in the metadata of the result column.
    Mark(Type),
}

impl Operation {
    /// None for a function that is not the catalog's.
    pub fn of(function: &ScalarUDF) -> Option<Self> {
        function.inner().downcast_ref::<CatalogFunction>().map(|function| function.operation)
    }

    pub fn result_type(self) -> Type {
        match self {
            Self::Call(function) => function.returns,
            Self::Cast { to, .. } | Self::Mark(to) => to,
            Self::TypeOf(_) => Type::REGTYPE,
        }
    }

    fn known_type(self) -> Option<Type> {
        match self {
            Self::Call(_) => None,
            Self::Cast { from: ty, .. } | Self::TypeOf(ty) => ty,
            Self::Mark(ty) => Some(ty),
        }
    }
}

/// The name of the function that casts to a type.
pub fn cast_function_name(to: Type) -> String {
    format!("{CAST_PREFIX}{}", to.info().map_or("", |info| info.name))
}

/// The metadata of a field that has one of PostgreSQL's types which Arrow cannot tell from others.
pub fn type_mark(ty: Type) -> HashMap<String, String> {
    [(crate::types::POSTGRES_TYPE_MARK.to_owned(), ty.0.to_string())].into()
}

#[derive(Debug)]
struct CatalogFunction {
    name: String,
    operation: Operation,
    catalog: Arc<QueryCatalog>,
    signature: Signature,
}

impl PartialEq for CatalogFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.operation.known_type() == other.operation.known_type()
    }
}

impl Eq for CatalogFunction {}

impl Hash for CatalogFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl CatalogFunction {
    fn evaluate(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let is_constant = call.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if is_constant { 1 } else { call.number_rows };
        let (mut results, mut bytes) = (Vec::with_capacity(rows), 0);
        for row in 0..rows {
            crate::limits::check_budget()?;
            let arguments = call.args.iter().map(|arg| value_at(arg, row));
            let result = match self.operation {
                Operation::Mark(_) => return Ok(call.args[0].clone()),
                Operation::TypeOf(ty) => {
                    Value::Integer(ty.unwrap_or_else(|| postgres_type(&call.arg_fields[0])).0.into())
                }
                Operation::Call(function) => {
                    let arguments = arguments.collect::<DfResult<Vec<_>>>()?;
                    function.call(self.catalog.open()?, &arguments).map_err(to_datafusion_error)?
                }
                Operation::Cast { from, to } => self.cast(value_at(&call.args[0], row)?, from, to)?,
            };
            bytes += bytes_of(&result);
            results.push(result);
            if bytes > BYTES_MAX {
                break;
            }
        }
        check_allocation(bytes)?;
        let results = array_from_values(results, call.return_type())?;
        match is_constant {
            true => ScalarValue::try_from_array(&results, 0).map(ColumnarValue::Scalar),
            false => Ok(ColumnarValue::Array(results)),
        }
    }

    fn cast(&self, value: Value, from: Option<Type>, to: Type) -> DfResult<Value> {
        let value = match value {
            Value::Text(text) if to.is_array() => {
                let element = |text: Option<&str>| text.map_or(Value::Null, |text| Value::Text(text.to_owned()));
                Value::Array(arrays::parse_elements(&text)?.iter().map(element).collect())
            }
            value => value,
        };
        self.catalog.open()?.cast(value, from.unwrap_or(Type::UNKNOWN), to).map_err(to_datafusion_error)
    }
}

fn bytes_of(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.len(),
        Value::Array(items) => items.iter().map(|item| size_of::<Value>() + bytes_of(item)).sum(),
        _ => 0,
    }
}

impl ScalarUDFImpl for CatalogFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    /// Only the number of arguments is checked here. A string literal stands for a value of any type.
    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        let is_accepted = match self.operation {
            Operation::Call(function) => function.signatures.iter().any(|known| known.len() == types.len()),
            _ => types.len() == 1,
        };
        if is_accepted { Ok(types.to_vec()) } else { wrong_types_error(&self.name) }
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(arrow_type_of(self.operation.result_type()))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        let field = match (self.operation, args.arg_fields) {
            (Operation::Mark(ty), [field]) => nullable(field.data_type().clone()).with_metadata(type_mark(ty)),
            _ => nullable(self.return_type(&[])?),
        };
        Ok(Arc::new(field.with_name(&self.name)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        function_memory::call_with_memory_accounting(args, |args| self.evaluate(args))
    }
}
