//! Rewrites the casts to types that the planner does not know.
//!
//! | as written                          | as planned                                  |
//! |-------------------------------------|---------------------------------------------|
//! | `a::inet`, also enums and arrays    | `cast_to_marked(a, 'inet')`                 |
//! | `x'1f'::bit(8)`                     | `cast_to_marked('x1f', 'bit(8)')`           |
//! | `a::positive`, a domain of integers | `domain_value(a::integer, its definition)`  |

use crate::rewrite::typed::cast;
use crate::rewrite::{call, null, text};
use model::precision::rounded_digits;
use model::user_type::UserType;
use model::{Code, ColumnType, Error, Result, Value};
use sql_cluster::Schema;
use sql_functions::functions::user_types::DOMAIN_VALUE;
use sql_functions::types::type_text;
use sql_syntax::call::CAST_TO_MARKED;
use sql_syntax::literal;
use sql_syntax::types::{column_type, column_type_among, data_type_of, dimensions_and_element, user_type_name};
use sql_syntax::walk;
use sqlparser::ast::{self, CastKind, DataType, Expr, Query, TypedString};

/// Each cast has a copy of its type's definition. This limits their total size in a query.
const DEFINITION_BYTES_MAX: usize = 32 << 20;

pub fn rewrite_as_calls(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    walk::change(query, &mut Rewriter { schema, definition_bytes: 0 })
}

fn is_bit_string(ty: &DataType) -> bool {
    matches!(ty, DataType::Bit(_) | DataType::BitVarying(_) | DataType::VarBit(_) | DataType::Custom(..))
        && column_type(ty).is_ok_and(ColumnType::is_bit_string)
}

/// Writes `varbit '101'` as a cast, and `x'1f'` as a string if it is cast to bits. Elsewhere that literal is bytes.
fn spell_bit_literal(expr: &mut Expr) {
    match expr {
        Expr::TypedString(TypedString { data_type, value, .. }) if is_bit_string(data_type) => {
            *expr = cast(Expr::Value(value.clone()), data_type.clone());
        }
        Expr::Cast { expr: operand, data_type, .. } => {
            if let Expr::Value(literal) = &mut **operand
                && let ast::Value::HexStringLiteral(digits) = &literal.value
                && is_bit_string(data_type)
            {
                literal.value = ast::Value::SingleQuotedString(format!("x{digits}"));
            }
        }
        _ => {}
    }
}

struct Rewriter<'a> {
    schema: &'a dyn Schema,
    definition_bytes: usize,
}

impl walk::RewritingVisitor for Rewriter<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        spell_bit_literal(expr);
        let Expr::Cast { kind, expr: value, data_type, .. } = expr else { return Ok(()) };
        let (depth, element) = dimensions_and_element(data_type);
        let is_bits = is_bit_string(element);
        if !is_bits && !matches!(element, DataType::Custom(..)) {
            return Ok(());
        }
        let refuse =
            |what: &str| Err(Error::new(Code::Unsupported, format!("a cast to {data_type} is not supported {what}")));
        let (function, operand, definition) =
            match user_type_name(element).and_then(|name| self.schema.user_type(&name)) {
                Some(UserType::Domain(_)) if depth > 0 => return refuse("for a domain"),
                Some(UserType::Domain(domain)) => {
                    let mut base = data_type_of(domain.ty.with_numeric_as_decimal())?;
                    if let DataType::Time(digits, _) | DataType::Timestamp(digits, _) = &mut base {
                        *digits = rounded_digits(domain.spelling).map(u64::from);
                    }
                    let encoded = wire::message::encode(&domain)?;
                    self.definition_bytes += encoded.len();
                    (
                        DOMAIN_VALUE,
                        cast(std::mem::replace(&mut **value, null()), base),
                        literal::expression(&Value::Bytes(encoded)),
                    )
                }
                found => {
                    let known =
                        if let Some(UserType::Enum(it)) = found { Some(ColumnType::Enum(it.intern())) } else { None };
                    if !column_type_among(element, known).is_ok_and(ColumnType::is_canonical_text) {
                        return Ok(());
                    }
                    if is_bits && !self.schema.supports_format_13() {
                        return refuse("before cluster format 13");
                    }
                    if !self.schema.supports_jsonb() {
                        return refuse("before cluster format 11");
                    }
                    let spelled = type_text(column_type_among(data_type, known)?);
                    self.definition_bytes += spelled.len();
                    (CAST_TO_MARKED, std::mem::replace(&mut **value, null()), text(&spelled))
                }
            };
        if !matches!(kind, CastKind::Cast | CastKind::DoubleColon) {
            return refuse("in TRY_CAST");
        }
        if self.definition_bytes > DEFINITION_BYTES_MAX {
            return Err(Error::new(Code::LimitExceeded, "the statement has too many casts to large enums or domains"));
        }
        *expr = call(function, vec![operand, definition]);
        Ok(())
    }
}
