//! Converts between the OIDs and the names of objects, wherever a value has them. It runs only on the router.

use crate::forms::{self, general_form};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};
use datafusion::scalar::ScalarValue;
use model::{Result, Value};
use pgcatalog::Catalog;
use scalar::Type;
use scalar::errors::check_allocation;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::catalog::{CONVERSION, QueryCatalog};
use sql_functions::limits::function_memory::call_with_memory_accounting;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

/// The two types have the same shape. Where they differ, one has text and the other `regclass` or the like.
#[derive(Debug)]
pub struct NameConversion {
    pub catalog: Arc<QueryCatalog>,
    pub types: [Type; 2],
}

/// `bytes` adds up the sizes of the names so far.
fn convert(value: Value, types: [&Type; 2], catalog: &Catalog, bytes: &mut usize) -> Result<Value> {
    match (value, types) {
        (Value::Null, _) => Ok(Value::Null),
        (Value::Array(values), [Type::Record(from), Type::Record(to)]) => {
            let fields = values.into_iter().zip(from.iter().zip(&**to));
            let fields = fields.map(|(value, (from, to))| convert(value, [&from.ty, &to.ty], catalog, bytes));
            fields.collect::<Result<_>>().map(Value::Array)
        }
        (value, [from, to]) if from == to => Ok(value),
        // A further dimension comes here with the type of the elements.
        (Value::Array(items), _) => {
            let types = types.map(|ty| ty.element().unwrap_or(ty));
            items.into_iter().map(|item| convert(item, types, catalog, bytes)).collect::<Result<_>>().map(Value::Array)
        }
        (value, [from, to]) => {
            model::budget::check()?;
            let converted = catalog.cast(value, from.base(), to.base())?;
            if let Value::Text(name) = &converted {
                *bytes += name.len();
            }
            check_allocation(*bytes).map(|()| converted)
        }
    }
}

impl NameConversion {
    /// Errors: those of a name that no object has; `LimitExceeded`.
    pub fn apply(&self, values: Vec<Value>) -> DfResult<Vec<Value>> {
        let (catalog, mut bytes) = (self.catalog.open()?, 0);
        let converted = values.into_iter().map(|value| convert(value, self.types.each_ref(), catalog, &mut bytes));
        converted.collect::<Result<_>>().map_err(to_datafusion_error)
    }

    fn run(&self, call: &ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let ([from, to], input) = (&self.types, crate::expected(call.args.first(), "an operand")?);
        let is_constant = matches!(input, ColumnarValue::Scalar(_));
        let input = input.to_array(if is_constant { 1 } else { call.number_rows })?;
        let values = self.apply(forms::read(&input, from).map_err(to_datafusion_error)?)?;
        let output = forms::write(&values, to, call.return_type()).map_err(to_datafusion_error)?;
        match is_constant {
            true => ScalarValue::try_from_array(&output, 0).map(ColumnarValue::Scalar),
            false => Ok(ColumnarValue::Array(output)),
        }
    }
}

impl PartialEq for NameConversion {
    fn eq(&self, other: &Self) -> bool {
        self.types == other.types
    }
}

impl Eq for NameConversion {}

impl Hash for NameConversion {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.types.each_ref().map(Type::base).hash(state);
    }
}

impl ScalarUDFImpl for NameConversion {
    fn name(&self) -> &str {
        CONVERSION
    }

    /// DataFusion takes expressions with equal names for equal.
    fn schema_name(&self, arguments: &[Expr]) -> DfResult<String> {
        let types = xxhash_rust::xxh3::xxh3_128(format!("{:?}", self.types).as_bytes());
        Ok(format!("{CONVERSION}({types:x},{})", crate::expected(arguments.first(), "an operand")?.schema_name()))
    }

    fn signature(&self) -> &Signature {
        static ONE: LazyLock<Signature> = LazyLock::new(|| Signature::any(1, Volatility::Stable));
        &ONE
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        model::budget::checkpoint();
        Ok(general_form(&self.types[1]))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        call_with_memory_accounting(call, |call| self.run(&call))
    }
}
