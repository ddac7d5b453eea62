//! A function for the tests of the catalog.

use super::*;

pub(crate) fn routine(name: String) -> Routine {
    let (ty, default, mode) = (ColumnType::BigInt, Some(Value::Integer(1)), Default::default());
    let parameter =
        Parameter { name: "n".into(), ty, default, default_expression: None, mode, row_type: None, declared: None };
    Routine {
        declared_results: Vec::new(),
        id: 0,
        name,
        kind: RoutineKind::Function,
        language: Language::Sql,
        place: None,
        parameters: vec![parameter],
        returns: Returns::Rows(vec![("m".into(), ColumnType::BigInt)]),
        body: "SELECT n".into(),
        named_in_format: None,
        body_form: None,
        rules: None,
        aggregate: None,
        depends_on: Vec::new(),
        as_owner: false,
        is_strict: false,
        needs: Vec::new(),
        version: 0,
        overloads: None,
        volatility: None,
        settings: Vec::new(),
        planner: Default::default(),
        is_interpreted: false,
    }
}
