//! ALTER COLUMN TYPE as changes of the catalog.

use crate::front::change::quoted;
use crate::front::program::{Part, Scope, class_of, columns_of, condition, conversion, goes_into};
use crate::syntax::dialect::PicodataDialect;
use model::conversion::convert;
use model::program::Step;
use model::{Alteration, Check, Code, Column, ColumnType, Error, Program, Result, Table};
use sqlparser::ast::Expr;
use sqlparser::parser::Parser;

/// What gives the column at this position another type: one alteration where all values stay as they are; otherwise the
/// conversion, with the column's default and constraints made anew.
///
/// Errors: `WrongType` for values, a default or a constraint that do not go with the type; those of `using`.
pub(super) fn alterations(table: &Table, at: usize, ty: ColumnType, using: Option<&Expr>) -> Result<Vec<Alteration>> {
    let (column, columns) = (&table.columns[at], columns_of(table));
    let scope = Scope { table: &table.name, columns: &columns, variables: &[], part: Part::Conversion };
    let using = conversion(using.unwrap_or(&Expr::Identifier(quoted(&column.name))), ty, scope)?;
    let only_casts = |step: &Step| *step == Step::Column(at) || matches!(step, Step::Convert { to, .. } if *to == ty);
    if column.ty.widens_to(ty) && using.steps.iter().all(only_casts) {
        return Ok(vec![Alteration::SetType { column: column.name.clone(), ty }]);
    }
    let converts = Alteration::Convert { column: column.name.clone(), ty, using };
    let mut after = table.clone();
    converts.apply(&mut after)?;
    let mut alterations = vec![converts];
    alterations.extend(default(column, ty)?);
    for check in table.checks.iter().filter(|check| check.program.columns().any(|read| read == at)) {
        // A text from before a column was renamed says something else now: the catalog refuses to go on then.
        if compiled(check, table).is_ok_and(|program| program.steps == check.program.steps) {
            let program = compiled(check, &after)?;
            alterations.insert(0, Alteration::DropCheck { name: check.name.clone() });
            alterations.push(Alteration::AddCheck { check: Check { name: check.name.clone(), program } });
        }
    }
    Ok(alterations)
}

/// The column's default for the new type, if it has one.
fn default(column: &Column, ty: ColumnType) -> Result<Option<Alteration>> {
    let unfit = || {
        let message = format!("the default of column \"{}\" can not be converted to {ty}", column.name);
        Error::new(Code::WrongType, message).with_hint("DROP DEFAULT first, and SET DEFAULT afterwards")
    };
    let default = column.default.clone().map(|value| convert(value, Some(column.ty), ty));
    let (default, generated) = (default.transpose().map_err(|_| unfit())?, column.generated.clone());
    if generated.is_some() && !goes_into(class_of(column.ty), ty) {
        return Err(unfit());
    }
    let has_one = default.is_some() || generated.is_some();
    Ok(has_one.then(|| Alteration::SetDefault { column: column.name.clone(), default, generated }))
}

/// The text of a constraint, compiled for a definition.
fn compiled(check: &Check, table: &Table) -> Result<Program> {
    let parsed = Parser::new(&PicodataDialect).try_with_sql(&check.program.text).and_then(|mut text| text.parse_expr());
    let expr = parsed.map_err(|error| Error::new(Code::Syntax, error.to_string()))?;
    let scope = Scope { table: &table.name, columns: &columns_of(table), variables: &[], part: Part::Condition };
    condition(&expr, scope).map_err(|error| {
        let message = format!("constraint \"{}\": {}", check.name, error.message);
        Error::new(error.code, message).with_hint("drop the constraint first")
    })
}
