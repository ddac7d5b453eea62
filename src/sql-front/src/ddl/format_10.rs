//! Adapts DDL to a cluster whose format is 10 or older, so that all its instances can read and enforce the result.
//!
//! JSONB is another name of JSON there (`sql_syntax::jsonb`). A statement is parsed without the catalog, so it arrives with
//! the type of format 11. Its constant defaults have been evaluated by then, and keep their normal text.

use crate::parse::ddl::check_text;
use crate::program::{AllowedSteps, ExprContext, Scope, columns_of, compile, parse_text};
use crate::statement::{SchemaAction, SchemaStatement, TableAlterationDraft};
use model::user_type::HasTypes;
use model::{Code, Column, CompiledExpression, Error, Generated, Result, Routine, Table};
use sql_cluster::rules::Rules;
use sql_syntax::fold_case;
use sql_syntax::jsonb::spell_as_json;
use sql_syntax::types::time_rounding;
use sql_syntax::walk;
use sqlparser::ast::{
    BinaryOperator, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart,
    TypedString,
};

/// The functions whose argument rounds the current time.
const TIME_FUNCTIONS: &str =
    "current_time current_timestamp localtime localtimestamp now statement_timestamp transaction_timestamp";

/// Errors: `Unsupported` for a constraint, a default or a conversion that older builds cannot evaluate.
pub(crate) fn adapt_to_format_10(statement: &SchemaStatement) -> Result<SchemaStatement> {
    let mut adapted = statement.clone();
    for action in &mut adapted.actions {
        match action {
            SchemaAction::CreateTable { table, .. } => adapt_table(table)?,
            SchemaAction::AlterTable { alteration, .. } => adapt_alteration(alteration)?,
            SchemaAction::CreateRoutine { routine, .. } => adapt_signature(routine),
            _ => {}
        }
    }
    Ok(adapted)
}

fn adapt_table(table: &mut Table) -> Result<()> {
    table.columns.iter_mut().try_for_each(adapt_column)?;
    let columns = columns_of(table);
    for check in &mut table.checks {
        if let Some(condition) = expression_to_recompile(&check.program)? {
            check.program = check_text::compile(&condition, &table.name, &columns, AllowedSteps::Sql(Rules::old()))?;
        }
    }
    Ok(())
}

fn adapt_column(column: &mut Column) -> Result<()> {
    column.ty = column.ty.with_jsonb_as_json();
    if let Some(Generated::Computed(program)) = &mut column.generated
        && let Some(default) = expression_to_recompile(program)?
    {
        let scope = Scope {
            table: "",
            columns: &[],
            variables: &[],
            context: ExprContext::Default,
            form: AllowedSteps::Sql(Rules::old()),
        };
        (*program, _) = compile(&default, scope)?;
    }
    Ok(())
}

fn adapt_alteration(alteration: &mut TableAlterationDraft) -> Result<()> {
    match alteration {
        TableAlterationDraft::AddColumn { column, .. } => adapt_column(column),
        TableAlterationDraft::SetDefault { value, .. } => adapt_expression(value),
        TableAlterationDraft::AddCheck { condition, .. } => adapt_expression(condition),
        TableAlterationDraft::SetType { to, using, .. } => {
            to.ty = to.ty.with_jsonb_as_json();
            using.iter_mut().try_for_each(adapt_expression)
        }
        _ => Ok(()),
    }
}

/// Adapts the signature of a routine. Its body is stored as text, and is adapted whenever it is compiled.
fn adapt_signature(routine: &mut Routine) {
    routine.visit_types(&mut |ty| *ty = ty.with_jsonb_as_json());
}

/// Returns the adapted expression of a program; None if its steps can stay.
fn expression_to_recompile(program: &CompiledExpression) -> Result<Option<Expr>> {
    let Some(mut expr) = parse_text(program) else { return Ok(None) };
    adapt_expression(&mut expr)?;
    Ok(program.uses_jsonb().then_some(expr))
}

fn adapt_expression(expr: &mut Expr) -> Result<()> {
    walk::read(&*expr, &mut OnlyOlderExpressions)?;
    spell_as_json(expr)
}

/// Rejects the expressions that older builds cannot plan. Each instance plans a stored expression from its text, so the
/// format of the steps does not reveal them.
struct OnlyOlderExpressions;

impl walk::ReadingVisitor for OnlyOlderExpressions {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        use BinaryOperator as O;
        let is_new = match expr {
            Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
                time_rounding(data_type).is_some()
            }
            Expr::BinaryOp { op, .. } => matches!(op, O::Question | O::QuestionAnd | O::QuestionPipe | O::HashMinus),
            Expr::Function(function) => is_new_call(function),
            _ => false,
        };
        if !is_new {
            return Ok(());
        }
        let message = format!("\"{expr}\" in a table's definition needs cluster format 11");
        Err(Error::new(Code::Unsupported, message).with_hint("upgrade all instances first"))
    }
}

fn is_new_call(function: &Function) -> bool {
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) = (&function.name.0[..], &function.args)
    else {
        return false;
    };
    match (fold_case(name).text.as_str(), &list.args[..]) {
        ("similar_to_escape" | "family" | "host" | "masklen", _) => true,
        ("substring", [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern))]) => {
            matches!(pattern, Expr::Cast { data_type: DataType::Text, .. })
        }
        (name, arguments) => !arguments.is_empty() && TIME_FUNCTIONS.split(' ').any(|known| known == name),
    }
}
