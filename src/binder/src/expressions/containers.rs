//! Builds arrays and records, and takes their parts: subscripts, slices and fields.

use super::calls::{argument_list, is_keyword};
use super::literals::integer;
use super::without_parentheses;
use crate::Binder;
use crate::coercion::is_implicit;
use crate::errors::{at, invalid, malformed, mismatch, unsupported};
use crate::overloads::{array_constructor, syntax_call};
use crate::relation::Output;
use crate::scope::{folded, no_such_column};
use model::{Result, Value, sqlstate};
use scalar::table::CastContext;
use scalar::{Base, Expr, Field, Operation, Type};
use sqlparser::ast::{self, AccessExpr, FunctionArg, FunctionArgExpr, Subscript};

/// The number of types within a type. Nested records share their parts, so it can be far more than their memory.
fn size(ty: &Type) -> usize {
    match ty {
        Type::Array(element) => size(element),
        Type::Record(fields) => 1 + fields.iter().map(|field| size(&field.ty)).sum::<usize>(),
        Type::Base(..) | Type::Enum(_) => 1,
    }
}

fn declared_fields(record: &Type) -> Result<&[Field]> {
    match record {
        Type::Record(fields) => Ok(fields),
        other => Err(invalid(sqlstate::WRONG_OBJECT_TYPE, format!("the type {other} has no known fields"))),
    }
}

pub(super) fn field(record: Expr, name: &str) -> Result<Expr> {
    let fields = declared_fields(&record.ty)?;
    let position = fields.iter().position(|field| field.name == name);
    let position = position.ok_or_else(|| no_such_column(name, fields.iter().map(|field| field.name.as_str())))?;
    let ty = fields[position].ty.clone();
    Ok(Expr::new(Operation::Field(position), [record], ty))
}

impl<'a> Binder<'a> {
    /// `target` is the type of a cast around the constructor, which then applies to each item.
    pub(super) fn array(&mut self, array: &'a ast::Array, target: Option<&Type>) -> Result<Expr> {
        let bind = |item| match without_parentheses(item) {
            ast::Expr::Array(inner) => self.nested(|binder| binder.array(inner, target)),
            item if target.is_some() => self.expr(item),
            item => self.value(item),
        };
        let mut items = array.elem.iter().map(bind).collect::<Result<Vec<_>>>()?;
        let ty = match target {
            Some(target) => {
                let has_arrays = items.iter().any(|item| item.ty.element().is_some());
                let ty = target.element().filter(|_| !has_arrays).unwrap_or(target);
                items =
                    items.into_iter().map(|it| self.coerce(it, ty, CastContext::Explicit)).collect::<Result<_>>()?;
                ty.clone()
            }
            None if items.is_empty() && !self.catalog.is_lenient() => {
                let error = invalid(sqlstate::INDETERMINATE_DATATYPE, "cannot determine type of empty array");
                return Err(error.with_hint("add a cast, as in ARRAY[]::integer[]"));
            }
            None => {
                self.adapt_to_dialect("array", &mut items)?;
                self.mix_with_strings(items.iter_mut().collect(), "ARRAY")?;
                self.unify(&mut items, "ARRAY")?
            }
        };
        array_constructor(items, ty)
    }

    /// Binds the fields of `(a, b)` or `ROW(a, b)`. None for any other expression.
    pub(super) fn row_constructor(&mut self, expr: &'a ast::Expr) -> Option<Result<Vec<Expr>>> {
        match expr {
            ast::Expr::Tuple(items) => Some(self.row_values(items)),
            ast::Expr::Function(function) if is_keyword(&function.name, "row") => Some(self.row_fields(function)),
            _ => None,
        }
    }

    /// Binds a list of values, in which `table.*` stands for the columns.
    pub(crate) fn row_values(&mut self, items: &'a [ast::Expr]) -> Result<Vec<Expr>> {
        items.iter().try_fold(Vec::new(), |fields, item| self.add_field(fields, item))
    }

    pub(super) fn row_fields(&mut self, row: &'a ast::Function) -> Result<Vec<Expr>> {
        super::calls::check_plain_call(row, "ROW")?;
        argument_list(row)?.iter().try_fold(Vec::new(), |fields, argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(item)) => self.add_field(fields, item),
            FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) => self.add_columns(fields, table),
            _ => Err(malformed("ROW takes a list of values")),
        })
    }

    fn add_field(&mut self, mut fields: Vec<Expr>, item: &'a ast::Expr) -> Result<Vec<Expr>> {
        if let ast::Expr::QualifiedWildcard(table, _) = item {
            return self.add_columns(fields, table);
        }
        fields.push(self.expr(item)?);
        Ok(fields)
    }

    fn add_columns(&mut self, mut fields: Vec<Expr>, table: &ast::ObjectName) -> Result<Vec<Expr>> {
        fields.extend(self.star_of(table)?.into_iter().map(|column| column.value));
        Ok(fields)
    }

    pub(crate) fn record(&mut self, outputs: Vec<Output>) -> Result<Expr> {
        let (mut fields, mut values) = (Vec::new(), Vec::new());
        for Output { name, value } in outputs {
            let value = self.with_known_type(value)?;
            self.count_nodes(size(&value.ty))?;
            fields.push(Field { name, ty: value.ty.clone() });
            values.push(value);
        }
        Ok(Expr::new(Operation::Record, values, Type::Record(fields.into())))
    }

    /// Expands `(record).*`. As in PostgreSQL, each field evaluates the record again.
    pub(crate) fn fields_of(&mut self, record: &Expr) -> Result<Vec<Output>> {
        let output = |(position, field): (usize, &Field)| {
            let value = Expr::new(Operation::Field(position), [self.copy(record)?], field.ty.clone());
            Ok(Output { name: field.name.clone(), value })
        };
        declared_fields(&record.ty)?.iter().enumerate().map(output).collect()
    }

    pub(crate) fn access(&mut self, root: &'a ast::Expr, chain: &'a [AccessExpr]) -> Result<Expr> {
        let part =
            |step: &'a AccessExpr| if let AccessExpr::Dot(ast::Expr::Identifier(it)) = step { Some(it) } else { None };
        let (start, chain) = match root {
            // The parser takes the later parts of the name in `s.t.a[1]` for fields.
            ast::Expr::Identifier(first) if chain.first().and_then(part).is_some() => {
                let parts: Vec<_> = [first].into_iter().chain(chain.iter().map_while(part)).collect();
                (self.name(&parts)?, &chain[parts.len() - 1..])
            }
            _ => (self.accessed_value(root)?, chain),
        };
        let subscript = |step: &'a AccessExpr| if let AccessExpr::Subscript(it) = step { Some(it) } else { None };
        let mut steps = chain.chunk_by(|a, b| matches!((a, b), (AccessExpr::Subscript(_), AccessExpr::Subscript(_))));
        steps.try_fold(start, |value, step| match step {
            [AccessExpr::Dot(ast::Expr::Identifier(name))] => self.member(value, folded(name)).map_err(at(name.span)),
            [AccessExpr::Dot(_)] => Err(malformed("a dot must be followed by the name of a field")),
            _ => self.subscripted(value, &step.iter().filter_map(subscript).collect::<Vec<_>>()),
        })
    }

    /// Binds `value.name`. Unlike PostgreSQL, picodata also reads the keys of JSON in this way.
    fn member(&mut self, value: Expr, name: String) -> Result<Expr> {
        let (ty, key) = (value.ty.clone(), || Expr::constant(Value::Text(name.clone()), Type::TEXT));
        match ty.base() {
            _ if !self.catalog.is_lenient() || matches!(ty, Type::Record(_)) => field(value, &name),
            Base::JSON => self.operator("->", [value, key()]),
            Base::JSONB => syntax_call("subscript(jsonb,any)", vec![value, key()], ty),
            _ if super::lenient::has_named_parts(&value) => self.named_part(value, key()),
            _ => field(value, &name),
        }
    }

    fn subscripted(&mut self, container: Expr, subscripts: &[&'a Subscript]) -> Result<Expr> {
        let ty = container.ty.clone();
        if ty.base() == Base::JSON && self.catalog.is_lenient() {
            return subscripts.iter().try_fold(container, |document, subscript| {
                self.jsonb_subscript(subscript).and_then(|key| self.operator("->", [document, key]))
            });
        }
        if ty.base() == Base::JSONB {
            let keys = subscripts.iter().map(|subscript| self.jsonb_subscript(subscript));
            return syntax_call(
                "subscript(jsonb,any)",
                [Ok(container)].into_iter().chain(keys).collect::<Result<_>>()?,
                ty,
            );
        }
        if let [Subscript::Index { index }] = subscripts
            && self.catalog.is_lenient()
            && super::lenient::has_named_parts(&container)
        {
            return self.expr(index).and_then(|key| self.named_part(container, key));
        }
        if ty.base().is_vector() || ty.base() == Base::NAME {
            return self.subscript_from_zero(container, subscripts);
        }
        let element = ty.element().ok_or_else(|| mismatch(format!("cannot subscript type {ty}")))?;
        if subscripts.len() > model::array::DIMENSIONS_MAX {
            return Err(model::array::too_many_dimensions());
        }
        let is_slice = subscripts.iter().any(|subscript| matches!(subscript, Subscript::Slice { .. }));
        let is_subarray =
            self.catalog.is_lenient() && subscripts.len() < super::lenient::written_dimensions(&container);
        let mut operands = vec![container];
        let mut position =
            |it: &'a ast::Expr| self.expr(it).and_then(|it| self.require(it, &Type::INT4, "a subscript"));
        for subscript in subscripts {
            match subscript {
                // Beside a slice, `[n]` means `[1:n]`.
                Subscript::Index { index } => {
                    operands.extend(is_slice.then(|| integer(1)).into_iter().chain([position(index)?]))
                }
                Subscript::Slice { lower_bound, upper_bound, stride: None } => {
                    operands.push(lower_bound.as_ref().map_or(Ok(integer(i32::MIN)), &mut position)?);
                    operands.push(upper_bound.as_ref().map_or(Ok(integer(i32::MAX)), &mut position)?);
                }
                Subscript::Slice { .. } => return Err(unsupported("a slice with a stride")),
            }
        }
        match is_slice {
            true => syntax_call("slice(anyarray,any)", operands, ty),
            false if is_subarray => syntax_call("subarray(anyarray,any)", operands, ty),
            false => syntax_call("subscript(anyarray,any)", operands, element.clone()),
        }
    }

    pub(crate) fn jsonb_subscript(&mut self, subscript: &'a Subscript) -> Result<Expr> {
        let Subscript::Index { index } = subscript else { return Err(mismatch("jsonb has no slices")) };
        let index = self.expr(index)?;
        if self.catalog.is_lenient() && matches!(index.ty.base(), Base::INT8 | Base::NUMERIC | Base::FLOAT8) {
            let ty = if index.ty.base() == Base::INT8 { Type::INT4 } else { Type::TEXT };
            return self.coerce(index, &ty, CastContext::Explicit);
        }
        let ty = [Type::TEXT, Type::INT4].into_iter().find(|ty| is_implicit(&index.ty, ty));
        let ty =
            ty.ok_or_else(|| mismatch(format!("a subscript of jsonb must be text or integer, not {}", index.ty)))?;
        self.coerce(index, &ty, CastContext::Implicit)
    }
}
