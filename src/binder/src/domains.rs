//! Domains. No expression has one as its type: a value has the base type, and a cast or an assignment to the domain
//! writes out the constraints.
//!
//! For `CREATE DOMAIN d AS int NOT NULL CONSTRAINT positive CHECK (VALUE > 0)`, the cast `x::d` becomes:
//!
//! ```text
//! With(x, domain_check(domain_not_null(subject, 'd'), >(subject, 0), 'd', 'positive'))
//! ```

use crate::Binder;
use crate::expressions::without_parentheses;
use crate::overloads::syntax_call;
use model::{Result, Value};
use scalar::{Expr, Field, Operation, Type};
use sql_syntax::json_rows::populates_records;
use sql_syntax::types::{dimensions_and_element, user_type_name};
use sqlparser::ast::{self, DataType, FunctionArg, FunctionArgExpr};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The domains of the fields of a table's row, by their positions.
pub(crate) type FieldDomains = BTreeMap<usize, FieldDomain>;

pub(crate) struct FieldDomain {
    domain: Arc<Domain>,
    /// False if the value may have the domain already. It can then be NULL, as after an outer join, whatever the domain
    /// says.
    checks_null: bool,
}

#[derive(Debug)]
pub struct Domain {
    pub name: String,
    pub base: Type,
    pub is_nullable: bool,
    /// By their names, which is the order in which they apply. Each is as `Binder::bind_expression` returns it for a
    /// row whose only column is VALUE.
    pub checks: BTreeMap<String, Expr>,
}

impl Domain {
    /// Whether a value of this type is an array of the domain, and not a value of it.
    pub fn is_element_of(&self, ty: &Type) -> bool {
        ty.element().is_some() && self.base.element().is_none()
    }
}

fn subject(ty: &Type) -> Expr {
    Expr::new(Operation::Subject, [], ty.clone())
}

/// Puts `value` in place of the column of a CHECK, and `own` in place of the subject of the form around `expr`.
fn substitute(expr: &mut Expr, value: &Expr, own: &Expr) {
    let reads_value = |body: &Expr| body.nodes().any(|node| matches!(node.operation, Operation::Column(_)));
    match (&expr.operation, &mut expr.operands[..]) {
        (Operation::Column(_), _) => expr.clone_from(value),
        (Operation::Subject, _) => expr.clone_from(own),
        // A form hides the subjects of those around it, so its own becomes a record of both.
        (Operation::With, [first, body]) if reads_value(body) => {
            substitute(first, value, own);
            let types = [&value.ty, &first.ty].map(|ty| Field { name: String::new(), ty: ty.clone() });
            let pair = Type::Record(types.clone().into());
            let [inner_value, inner_own] =
                [0, 1].map(|at| Expr::new(Operation::Field(at), [subject(&pair)], types[at].ty.clone()));
            substitute(body, &inner_value, &inner_own);
            *first = Expr::new(Operation::Record, [value.clone(), std::mem::replace(first, subject(&pair))], pair);
        }
        // The body of a `ForEach` is a cast, which reads only its subject.
        (Operation::With | Operation::ForEach, [first, _]) => substitute(first, value, own),
        (_, operands) => operands.iter_mut().for_each(|operand| substitute(operand, value, own)),
    }
}

impl Binder<'_> {
    /// Applies a domain's constraints, if there is one, to a value of its base type or to each element of an array.
    pub(crate) fn constrained(&mut self, value: Expr, domain: Option<&Domain>) -> Result<Expr> {
        let Some(domain) = domain.filter(|it| !it.is_nullable || !it.checks.is_empty()) else { return Ok(value) };
        let (checked, ty) = (subject(&domain.base), &domain.base);
        let text = |name: &str| Expr::constant(Value::Text(name.to_owned()), Type::TEXT);
        let mut body = checked.clone();
        if !domain.is_nullable {
            body = syntax_call("domain_not_null(any,text)", vec![body, text(&domain.name)], ty.clone())?;
        }
        for (name, check) in &domain.checks {
            let mut condition = self.copy(check)?;
            substitute(&mut condition, &checked, &checked);
            let operands = vec![body, condition, text(&domain.name), text(name)];
            body = syntax_call("domain_check(any,bool,text,text)", operands, ty.clone())?;
        }
        let operation = if domain.is_element_of(&value.ty) { Operation::ForEach } else { Operation::With };
        let ty = value.ty.clone();
        Ok(Expr::new(operation, [value, body], ty))
    }

    /// Applies constraints to the fields of a row that is not NULL, or to those of each row of an array.
    pub(crate) fn with_constrained_fields(&mut self, value: Expr, domains: &FieldDomains) -> Result<Expr> {
        if domains.is_empty() || value.as_constant() == Some(&Value::Null) {
            return Ok(value);
        }
        let row = value.ty.element().unwrap_or(&value.ty).clone();
        let Type::Record(fields) = &row else { return Ok(value) };
        let mut checked = Vec::with_capacity(fields.len());
        for (at, field) in fields.iter().enumerate() {
            let field = Expr::new(Operation::Field(at), [subject(&row)], field.ty.clone());
            let value = self.constrained(field.clone(), domains.get(&at).map(|it| &*it.domain))?;
            checked.push(match domains.get(&at) {
                Some(FieldDomain { checks_null: false, .. }) => {
                    let (is_null, ty) = (Expr::predicate(Operation::IsNull, [field.clone()]), field.ty.clone());
                    Expr::new(Operation::Case, [is_null, field, value], ty)
                }
                _ => value,
            });
        }
        let is_null = Expr::predicate(Operation::IsNull, [subject(&row)]);
        let branches = [is_null, subject(&row), Expr::new(Operation::Record, checked, row.clone())];
        let operation = if value.ty.element().is_some() { Operation::ForEach } else { Operation::With };
        let ty = value.ty.clone();
        Ok(Expr::new(operation, [value, Expr::new(Operation::Case, branches, row.clone())], ty))
    }

    /// The domains that a cast to a row must check.
    pub(crate) fn domains_to_check(&self, value: &Expr, written: &DataType) -> Result<FieldDomains> {
        let mut domains = self.field_domains(written)?;
        let is_read_from_text = !matches!(value.ty.element().unwrap_or(&value.ty), Type::Record(_));
        domains.values_mut().for_each(|field| field.checks_null = is_read_from_text);
        Ok(domains)
    }

    /// Empty unless the type is the row of a table, or an array of such rows.
    fn field_domains(&self, ty: &DataType) -> Result<FieldDomains> {
        let table = user_type_name(dimensions_and_element(ty).1).and_then(|name| self.catalog.table(&[name]));
        let Some(table) = table else { return Ok(FieldDomains::new()) };
        self.domains_named(table.columns.iter().map(|column| self.catalog.column_domain(&table, &column.name)))
    }

    /// The domains in the rows that a call returns, if it is one of `json_populate_record` or its kin.
    pub(crate) fn populated_domains(&self, call: &Expr, written: &[FunctionArg]) -> Result<FieldDomains> {
        let (Operation::Call(entry), [base, ..], [FunctionArg::Unnamed(written), ..]) =
            (&call.operation, &call.operands[..], written)
        else {
            return Ok(FieldDomains::new());
        };
        if !populates_records(&entry.signature.name) {
            return Ok(FieldDomains::new());
        }
        if let FunctionArgExpr::Expr(written) = written {
            match without_parentheses(written) {
                ast::Expr::Cast { data_type, .. } => {
                    let mut domains = self.field_domains(data_type)?;
                    domains.values_mut().for_each(|it| it.checks_null = base.as_constant() == Some(&Value::Null));
                    return Ok(domains);
                }
                ast::Expr::Identifier(_) | ast::Expr::QualifiedWildcard(..) => {}
                _ => return Ok(FieldDomains::new()),
            }
        }
        // The whole row of a table, which is within a CASE on the nullable side of a join.
        let fields = match (&base.operation, &base.operands[..]) {
            (Operation::Record, fields) => fields,
            (Operation::Case, [_, row, _]) if row.operation == Operation::Record => &row.operands[..],
            _ => &[],
        };
        self.domains_named(fields.iter().map(|field| match field.operation {
            Operation::Column(id) => self.domain_of_column(id).map(|domain| domain.name),
            _ => None,
        }))
    }

    fn domains_named(&self, names: impl Iterator<Item = Option<String>>) -> Result<FieldDomains> {
        let mut domains = FieldDomains::new();
        for (at, name) in names.enumerate().filter_map(|(at, name)| Some((at, name?))) {
            domains.extend(self.catalog.domain(&name)?.map(|domain| (at, FieldDomain { domain, checks_null: false })));
        }
        Ok(domains)
    }
}
