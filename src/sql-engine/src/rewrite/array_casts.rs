//! Spells the target of a cast to an array with all of its dimensions, which are part of the type for DataFusion.
//!
//! | as written           | as planned             |
//! |----------------------|------------------------|
//! | `a::_int4`           | `a::int4[]`            |
//! | `'{{1},{2}}'::int[]` | `'{{1},{2}}'::int[][]` |

use model::{Result, Value};
use postgres::types::Type;
use sql_functions::functions::arrays::{DEPTH_MAX, depth_of_literal};
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::types::{array_type, dimensions_and_element};
use sql_syntax::walk;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{DataType, Expr, ObjectNamePart, Query};
use sqlparser::parser::Parser;

/// Rewrites the casts of a query in place.
pub fn rewrite_array_casts(query: &mut Query) -> Result<()> {
    walk::change(query, &mut Rewriter)
}

struct Rewriter;

impl walk::RewritingVisitor for Rewriter {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Cast { expr: operand, data_type, .. } = expr else { return Ok(()) };
        if let Some(element) = element_by_array_name(data_type) {
            *data_type = array_type(element, 1);
        }
        let (written, element) = dimensions_and_element(data_type);
        if written > 0
            && let Some(Ok(Value::Text(text))) = literal::constant_value(operand)
        {
            let depth = depth_of_literal(&text);
            if depth > written && depth <= DEPTH_MAX {
                *data_type = array_type(element.clone(), depth);
            }
        }
        Ok(())
    }
}

/// Returns the type of the elements, for PostgreSQL's internal name of an array.
fn element_by_array_name(ty: &DataType) -> Option<DataType> {
    let DataType::Custom(name, modifiers) = ty else { return None };
    let ([ObjectNamePart::Identifier(name)], []) = (&name.0[..], &modifiers[..]) else { return None };
    let element = Type::by_name(&fold_case(name).text).filter(|ty| ty.is_array())?.element()?;
    // Without quotes, `char` is CHARACTER, and `bit` has the length 1.
    let name = match element {
        Type::CHAR => "\"char\"",
        Type::BIT => "\"bit\"",
        other => other.info()?.name,
    };
    Parser::new(&PicodataDialect).try_with_sql(name).ok()?.parse_data_type().ok()
}
