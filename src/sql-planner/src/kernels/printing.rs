//! Prints the tree of a kernel for EXPLAIN, in a form close to SQL.

use super::trees::read_call_definition;
use model::Value;
use scalar::table::Kind;
use scalar::{Base, Expr, Operation};

/// `columns` are the texts of the call's inputs. None for the bytes of another function.
pub fn print_call(definition: &[u8], columns: &[String]) -> Option<String> {
    read_call_definition(definition).ok().map(|(tree, _)| print(&tree, columns))
}

fn print(node: &Expr, columns: &[String]) -> String {
    use Operation as O;
    let operands: Vec<String> = node.operands.iter().map(|operand| print(operand, columns)).collect();
    let call = |name: &str| format!("{name}({})", operands.join(", "));
    match (&node.operation, &operands[..]) {
        (O::Column(id), _) => columns.get(id.0).cloned().unwrap_or_default(),
        (O::Constant(constant), _) => match &constant.0 {
            Value::Text(text) if node.ty.base() != Base::NUMERIC => format!("'{}'", text.escape_debug()),
            other => other.to_string(),
        },
        (O::Call(entry), [value, ..]) if matches!(entry.kind, Kind::Cast(_)) => format!("{value}::{:#}", node.ty),
        (O::CastViaText, [value]) => format!("{value}::{:#}", node.ty),
        (O::Call(entry), [left, right]) if entry.kind == Kind::Operator => {
            format!("({left} {} {right})", entry.signature.name)
        }
        (O::Call(entry), _) => call(&entry.signature.name),
        (O::Any(entry), [left, right]) => format!("({left} {} ANY ({right}))", entry.signature.name),
        (O::All(entry), [left, right]) => format!("({left} {} ALL ({right}))", entry.signature.name),
        (O::IsDistinct(_), [left, right]) => format!("({left} IS DISTINCT FROM {right})"),
        (O::IsNull, [value]) => format!("({value} IS NULL)"),
        (O::And, _) => format!("({})", operands.join(" AND ")),
        (O::Or, _) => format!("({})", operands.join(" OR ")),
        (O::Field(position), [record]) => format!("{record}.f{}", position + 1),
        (O::Subject, _) => "value".to_owned(),
        (other, _) => call(&format!("{other:?}").to_lowercase()),
    }
}
