//! Builds the change for RENAME VALUE of an enum: the new form of each stored SQL text that has the label.
//!
//! In `state = 'open' AND note <> 'open'` only one string is a label. A string gets its type as a parameter in its
//! place would, so the candidates are replaced with placeholders, whose types are inferred.

use crate::expand::function::cast;
use crate::expand::views::parse_view_query;
use crate::program::user_calls::qualify_user_calls;
use crate::program::{parse_text, variable_of_placeholder};
use model::enums::Relabeling;
use model::routine::{BodyForm, Language, Routine};
use model::user_type::{LabelRename, StoredText, TypeAlteration, TypeChange};
use model::{Code, ColumnType, CompiledExpression, Error, Result, SchemaChange, Value, array};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, RewritingVisitor, Tree};
use sql_syntax::{fold_case, literal, parts};
use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SelectItem};
use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::tokenizer::{Token, Tokenizer};
use std::fmt::Display;
use std::sync::Arc;

/// The functions that take arguments of any type. A string among them is a text, but a parameter gets no type.
const TAKE_ANY_TYPE: [&str; 7] = [
    "concat",
    "concat_ws",
    "format",
    "json_build_array",
    "json_build_object",
    "jsonb_build_array",
    "jsonb_build_object",
];

/// Returns None if the cluster cannot rename a label that is in use.
///
/// Errors: `Unsupported` for a string whose type is unknown, or that is in the body of an SQL routine; those of the
/// catalog.
pub(super) fn rename(name: &str, label: Relabeling, schema: &dyn Schema) -> Result<Option<SchemaChange>> {
    let Some(stored) = schema.texts_with_label(name, &label) else { return Ok(None) };
    let change = |texts| {
        let alteration = TypeAlteration::RenameUsedLabel(Box::new(LabelRename { label: label.clone(), texts }));
        SchemaChange::Type(TypeChange::Alter { name: name.to_owned(), alteration })
    };
    // A missing privilege or label is reported before anything about other objects.
    if let Some(error) = schema.with_change(&change(Vec::new())).err().filter(|it| it.code != Code::SchemaChanged) {
        return Err(error);
    }
    let (rewriter, mut texts) = (Rewriter { ty: Type::of_user_type(name), label: &label, schema }, Vec::new());
    rewriter.check_not_in_sql_bodies()?;
    for (object, old) in stored? {
        let new = rewriter.rewrite(&object, &old).map_err(|error| {
            let message =
                format!("RENAME VALUE is not supported for the definition of \"{object}\": {}", error.message);
            Error::new(Code::Unsupported, message)
                .with_hint("define it with a CAST of the string to its type, or drop it first")
        })?;
        texts.push((old, new));
    }
    Ok(Some(change(texts)))
}

/// Whether a RETURN or BEGIN ATOMIC body may have a cast to the enum, or to an array of it.
pub(super) fn is_named_in_standard_body(name: &str, schema: &dyn Schema) -> bool {
    let is_name = |token: &Token| {
        let Token::Word(word) = token else { return false };
        let word = word.value.to_lowercase();
        [&word, word.trim_start_matches('_')]
            .iter()
            .any(|it| format!(".{}", name.to_lowercase()).ends_with(&format!(".{it}")))
    };
    routines(schema).any(|it| it.body_form == Some(BodyForm::Standard) && may_have_token(&it, is_name))
}

fn routines(schema: &dyn Schema) -> impl Iterator<Item = Arc<Routine>> {
    schema.routine_names().into_iter().filter_map(|name| schema.routine(&name))
}

fn may_have_token(routine: &Routine, is_sought: impl Fn(&Token) -> bool) -> bool {
    Tokenizer::new(&PostgreSqlDialect {}, &routine.body).tokenize().ok().is_none_or(|all| all.iter().any(is_sought))
}

struct Rewriter<'r> {
    ty: Type,
    label: &'r Relabeling,
    schema: &'r dyn Schema,
}

impl Rewriter<'_> {
    /// A standard body must follow the label, and a quoted one must not. An unrecorded form may be either.
    fn check_not_in_sql_bodies(&self) -> Result<()> {
        let may_follow = |it: &Arc<Routine>| it.language == Language::Sql && it.body_form != Some(BodyForm::Quoted);
        let is_label = |token: &Token| match token {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => {
                self.spells_label(text)
            }
            Token::DollarQuotedString(text) => self.spells_label(&text.value),
            _ => false,
        };
        let Some(routine) = routines(self.schema).filter(may_follow).find(|it| may_have_token(it, is_label)) else {
            return Ok(());
        };
        let name = routine.sql_name();
        let message = format!("RENAME VALUE is not supported while the body of \"{name}\" may have the label");
        Err(Error::new(Code::Unsupported, message).with_hint("drop the routine first, and create it again afterwards"))
    }

    fn spells_label(&self, text: &str) -> bool {
        [false, true].into_iter().any(|is_array| self.renamed(text, is_array).is_some())
    }

    fn rewrite(&self, object: &str, stored: &StoredText) -> Result<String> {
        let unreadable = || Error::internal("it cannot be parsed");
        let new = match stored {
            StoredText::Query(_) => {
                let query = parse_view_query(&*self.schema.view(object).ok_or_else(unreadable)?)?;
                self.rewrite_tree(Query::clone(&query), |probe, count| self.infer(probe, count))?
            }
            StoredText::Expression { text, inputs, assigned_to } => {
                let expr = parse_text(&CompiledExpression { text: text.clone(), steps: Vec::new() });
                self.rewrite_tree(expr.ok_or_else(unreadable)?, |mut probe, count| {
                    qualify_user_calls(&mut probe);
                    walk::change(&mut probe, &mut Leaves(|expr: &mut Expr| replace_input(expr, inputs)))?;
                    self.infer_in_expression(probe, count, *assigned_to)
                })?
            }
        };
        Ok(new.unwrap_or_else(|| stored.text().to_owned()))
    }

    /// Returns None if the tree does not have the label. `infer` returns the types of a copy's placeholders.
    fn rewrite_tree<T: Tree + Clone + Display>(
        &self,
        mut tree: T,
        infer: impl FnOnce(T, usize) -> Result<Vec<Type>>,
    ) -> Result<Option<String>> {
        let (mut probe, mut count) = (tree.clone(), 0);
        self.visit_candidates(&mut probe, |expr, _| {
            count += 1;
            *expr = placeholder(count);
        })?;
        if count == 0 {
            return Ok(None);
        }
        walk::change(&mut probe, &mut Leaves(cast_free_arguments))?;
        let (mut types, mut is_changed) = (infer(probe, count)?.into_iter(), false);
        self.visit_candidates(&mut tree, |expr, text| {
            if let Some(new) =
                types.next().filter(|ty| self.is_enum(*ty)).and_then(|ty| self.renamed(text, ty.is_array()))
            {
                (*expr, is_changed) = (literal::expression(&Value::Text(new)), true);
            }
        })?;
        is_changed.then(|| to_sql(tree)).transpose()
    }

    fn is_enum(&self, ty: Type) -> bool {
        ty.element().unwrap_or(ty) == self.ty
    }

    /// Visits the strings that spell the label, or an array with it.
    fn visit_candidates(&self, tree: &mut impl Tree, mut visit: impl FnMut(&mut Expr, &str)) -> Result<()> {
        let visit_leaf = |expr: &mut Expr| {
            if matches!(expr, Expr::Value(_))
                && let Some(Ok(Value::Text(text))) = literal::constant_value(expr)
                && self.spells_label(&text)
            {
                visit(expr, &text);
            }
            Ok(())
        };
        walk::change(tree, &mut Leaves(visit_leaf))
    }

    /// Returns None if the literal does not have the label.
    fn renamed(&self, text: &str, is_array: bool) -> Option<String> {
        if !is_array {
            return (text == self.label.from).then(|| self.label.to.clone());
        }
        let old = array::parse_strings(text).ok()?;
        let mut new = old.clone();
        new.iter_mut().for_each(|item| self.label.apply(item));
        (new != old).then(|| array::to_text(&new, false))
    }

    fn infer(&self, probe: Query, count: usize) -> Result<Vec<Type>> {
        let types = self.schema.type_inference().map(|it| it.placeholder_types(probe, count)).transpose()?;
        types.and_then(|types| types.into_iter().collect()).ok_or_else(|| self.unknown_type_error())
    }

    fn infer_in_expression(&self, probe: Expr, count: usize, assigned_to: Option<ColumnType>) -> Result<Vec<Type>> {
        let select = |expr| parts::select(vec![SelectItem::UnnamedExpr(expr)], Vec::new(), None);
        match assigned_to.filter(|ty| self.is_enum(Type::of_column(*ty).0)) {
            None => self.infer(select(probe), count),
            Some(ty) if matches!(probe, Expr::Value(_)) => Ok(vec![Type::of_column(ty).0]),
            // A string that is assigned to an enum is converted, so any string within it may end as a label.
            Some(_) => {
                let compared = Expr::IsDistinctFrom(Box::new(probe), Box::new(placeholder(count + 1)));
                let mut types = self.infer(select(compared), count + 1)?;
                types.pop().filter(|ty| self.is_enum(*ty)).map(|_| types).ok_or_else(|| self.unknown_type_error())
            }
        }
    }

    fn unknown_type_error(&self) -> Error {
        Error::new(Code::Unsupported, format!("it is unclear whether its string '{}' is a label", self.label.from))
    }
}

fn placeholder(number: usize) -> Expr {
    Expr::value(ast::Value::Placeholder(format!("${number}")))
}

/// Gives the type TEXT to the placeholders among the arguments of `TAKE_ANY_TYPE`.
fn cast_free_arguments(expr: &mut Expr) -> Result<()> {
    let Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) = expr else { return Ok(()) };
    let takes_any = TAKE_ANY_TYPE.contains(&name.to_string().to_lowercase().trim_matches('"'));
    for argument in list.args.iter_mut().filter(|_| takes_any) {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument
            && variable_of_placeholder(value).is_some()
        {
            *value = cast(value.clone(), ColumnType::Text)?;
        }
    }
    Ok(())
}

/// Replaces the name of an input with a NULL of its type, and a whole row of a trigger with NULL.
fn replace_input(expr: &mut Expr, inputs: &[(String, ColumnType)]) -> Result<()> {
    let name = match &*expr {
        Expr::Identifier(name) => Some(fold_case(name).text),
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| fold_case(name).text),
        Expr::QualifiedWildcard(..) => None,
        _ => return Ok(()),
    };
    let null = literal::expression(&Value::Null);
    match inputs.iter().find(|(known, _)| Some(known) == name.as_ref()) {
        Some((_, ty)) => *expr = cast(null, *ty)?,
        None if matches!(name.as_deref(), None | Some("old" | "new")) => *expr = null,
        None => {}
    }
    Ok(())
}

/// Calls a function for each expression, after those within it.
struct Leaves<F>(F);

impl<F: FnMut(&mut Expr) -> Result<()>> RewritingVisitor for Leaves<F> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.0(expr)
    }
}
