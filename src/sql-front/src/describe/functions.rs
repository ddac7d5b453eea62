//! Infers the types of calls from the signatures that the functions have in PostgreSQL.
//!
//! A function that is not listed takes text parameters, and its result has the type that the engine gives it.

use super::queries::Inference;
use super::rules::{
    InferredType, NOT_INFERRED, UNTYPED, array_type, common_inferred_type, element_type, is_date_or_timestamp,
    is_float, is_integer, is_known, operand_type, text_if_untyped,
};
use crate::expand::probe::{probed_call, probes_type_of};
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result};
use postgres::types::Type;
use sql_syntax::array_assignment::ASSIGN_FUNCTION;
use sql_syntax::fold_case;
use sql_syntax::interpreted::typed_result;
use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, ObjectName,
    WindowFrameBound, WindowFrameUnits, WindowSpec, WindowType,
};

const BOOL: Type = Type::BOOL;
const BYTEA: Type = Type::BYTEA;
const FLOAT8: Type = Type::FLOAT8;
const INT4: Type = Type::INT4;
const INT8: Type = Type::INT8;
const INTERVAL: Type = Type::INTERVAL;
const JSON: Type = Type::JSON;
const JSONB: Type = Type::JSONB;
const NUMERIC: Type = Type::NUMERIC;
const TEXT: Type = Type::TEXT;
const TIMESTAMPTZ: Type = Type::TIMESTAMPTZ;
/// A value of any type.
const ANY: Type = NOT_INFERRED;
/// The common type of the arguments that are marked so, and of the elements of those that are marked `ARRAY`.
const SAME: Type = Type(2283);
const ARRAY: Type = Type::ANYARRAY;

/// The names of functions, the types of their parameters, and that of their result. The last parameter repeats.
const SIGNATURES: &[(&str, &[Type], Type)] = &[
    ("coalesce greatest least nullif ifnull nvl", &[SAME], SAME),
    ("abs mod gcd lcm bit_and bit_or bit_xor min max any_value mode first_value last_value", &[SAME], SAME),
    ("as_written trim_padding only_row with_arguments argument", &[SAME, ANY], SAME),
    ("lag lead nth_value", &[SAME, INT4, SAME], SAME),
    ("round trunc", &[NUMERIC, INT4], NOT_INFERRED),
    ("div", &[NUMERIC], NUMERIC),
    ("factorial", &[INT8], NUMERIC),
    ("ceil ceiling floor sign", &[FLOAT8], NOT_INFERRED),
    ("exp ln log log10 log2 power pow sqrt cbrt degrees radians pi random", &[FLOAT8], FLOAT8),
    ("sin cos tan cot asin acos atan atan2 sinh cosh tanh asinh acosh atanh", &[FLOAT8], FLOAT8),
    ("ascii bit_length char_length character_length length octet_length strpos hashtext", &[TEXT], INT4),
    ("lower upper initcap reverse btrim ltrim rtrim replace translate regexp_replace md5", &[TEXT], TEXT),
    ("concat concat_ws format quote_ident quote_literal quote_nullable like_escape string_agg", &[TEXT], TEXT),
    ("regexp_split_to_table string_to_table version", &[TEXT], TEXT),
    ("left right repeat lpad rpad", &[TEXT, INT4, TEXT], TEXT),
    ("substr substring", &[TEXT, INT4], NOT_INFERRED),
    ("split_part overlay", &[TEXT, TEXT, INT4], TEXT),
    ("chr to_hex", &[INT4], TEXT),
    ("starts_with regexp_like", &[TEXT], BOOL),
    ("regexp_substr", &[TEXT, TEXT, INT4, INT4, TEXT, INT4], TEXT),
    ("regexp_count", &[TEXT, TEXT, INT4, TEXT], INT4),
    ("regexp_instr", &[TEXT, TEXT, INT4, INT4, TEXT, INT4], INT4),
    ("regexp_match regexp_matches regexp_split_to_array string_to_array", &[TEXT], Type::TEXT_ARRAY),
    ("parse_ident", &[TEXT, BOOL], Type::TEXT_ARRAY),
    ("encode convert_from", &[BYTEA, TEXT], TEXT),
    ("decode convert_to", &[TEXT], BYTEA),
    ("sha224 sha256 sha384 sha512", &[BYTEA], BYTEA),
    ("get_bit", &[ANY, INT4], INT4),
    ("set_bit", &[SAME, INT4], SAME),
    ("get_byte", &[BYTEA, INT4], INT4),
    ("set_byte", &[BYTEA, INT4], BYTEA),
    ("int2send", &[Type::INT2], BYTEA),
    ("int4send", &[INT4], BYTEA),
    ("int8send", &[INT8], BYTEA),
    ("uuid_send", &[Type::UUID], BYTEA),
    ("num_nulls num_nonnulls", &[ANY], INT4),
    ("bit_count", &[ANY], INT8),
    ("gen_random_uuid", &[], Type::UUID),
    ("bytes_of_seed", &[INT4, ANY], BYTEA),
    ("now current_timestamp statement_timestamp transaction_timestamp clock_timestamp", &[], TIMESTAMPTZ),
    ("localtimestamp", &[], Type::TIMESTAMP),
    ("current_date", &[], Type::DATE),
    ("localtime", &[], Type::TIME),
    ("age", &[TIMESTAMPTZ], INTERVAL),
    ("date_part", &[TEXT, TIMESTAMPTZ], FLOAT8),
    ("date_trunc", &[TEXT, TIMESTAMPTZ, TEXT], NOT_INFERRED),
    ("timezone", &[TEXT, TIMESTAMPTZ], NOT_INFERRED),
    ("date_bin", &[INTERVAL, SAME], SAME),
    ("justify_days justify_hours justify_interval", &[INTERVAL], INTERVAL),
    ("make_date", &[INT4], Type::DATE),
    ("make_time", &[INT4, INT4, FLOAT8], Type::TIME),
    ("make_timestamp", &[INT4, INT4, INT4, INT4, INT4, FLOAT8], Type::TIMESTAMP),
    ("make_timestamptz", &[INT4, INT4, INT4, INT4, INT4, FLOAT8, TEXT], TIMESTAMPTZ),
    ("make_interval", &[INT4, INT4, INT4, INT4, INT4, INT4, FLOAT8], INTERVAL),
    ("to_char", &[TIMESTAMPTZ, TEXT], TEXT),
    ("to_date", &[TEXT], Type::DATE),
    ("to_number", &[TEXT], NUMERIC),
    ("to_timestamp", &[TEXT], TIMESTAMPTZ),
    ("array_append array_remove array_replace", &[ARRAY, SAME], ARRAY),
    ("array_prepend", &[SAME, ARRAY], ARRAY),
    ("array_cat array_or_empty", &[ARRAY], ARRAY),
    ("array_fill", &[SAME, Type::INT4_ARRAY], ARRAY),
    ("array_agg make_array", &[SAME], ARRAY),
    ("unnest", &[ARRAY], SAME),
    ("array_length array_lower array_upper array_ndims cardinality", &[ARRAY, INT4], INT4),
    ("generate_subscripts", &[ARRAY, INT4, BOOL], INT4),
    ("array_position", &[ARRAY, SAME, INT4], INT4),
    ("array_positions", &[ARRAY, SAME], Type::INT4_ARRAY),
    ("array_to_string", &[ARRAY, TEXT], TEXT),
    ("json_array_length", &[JSON], INT4),
    ("jsonb_array_length", &[JSONB], INT4),
    ("json_typeof json_extract_path_text", &[JSON, TEXT], TEXT),
    ("jsonb_typeof jsonb_extract_path_text", &[JSONB, TEXT], TEXT),
    ("json_extract_path", &[JSON, TEXT], JSON),
    ("jsonb_extract_path", &[JSONB, TEXT], JSONB),
    ("json_build_array json_build_object json_agg json_object_agg to_json", &[ANY], JSON),
    ("jsonb_build_array jsonb_build_object jsonb_agg jsonb_object_agg to_jsonb", &[ANY], JSONB),
    ("count row_number rank dense_rank nextval currval lastval", &[ANY], INT8),
    ("setval", &[ANY, INT8, BOOL], INT8),
    ("json_strip_nulls json_array_elements", &[JSON], JSON),
    ("jsonb_strip_nulls jsonb_array_elements", &[JSONB], JSONB),
    ("json_array_elements_text json_object_keys", &[JSON], TEXT),
    ("jsonb_array_elements_text jsonb_object_keys jsonb_pretty", &[JSONB], TEXT),
    ("json_rows", &[JSON, TEXT], Type::TEXT_ARRAY),
    ("jsonb_set jsonb_insert", &[JSONB, Type::TEXT_ARRAY, JSONB, BOOL], JSONB),
    ("jsonb_assign_part", &[JSONB, JSONB, TEXT], JSONB),
    ("jsonb_concat", &[JSONB], JSONB),
    ("jsonb_contains jsonb_contained", &[JSONB], BOOL),
    ("jsonb_delete", &[JSONB, TEXT], JSONB),
    ("jsonb_delete_path", &[JSONB, Type::TEXT_ARRAY], JSONB),
    ("jsonb_set_lax", &[JSONB, Type::TEXT_ARRAY, JSONB, BOOL, TEXT], JSONB),
    ("jsonb_path_exists jsonb_path_match", &[JSONB, Type::JSONPATH, JSONB, BOOL], BOOL),
    ("jsonb_path_query jsonb_path_query_array jsonb_path_query_first", &[JSONB, Type::JSONPATH, JSONB, BOOL], JSONB),
    ("jsonb_exists", &[JSONB, TEXT], BOOL),
    ("jsonb_exists_any jsonb_exists_all", &[JSONB, Type::TEXT_ARRAY], BOOL),
    ("bool_and bool_or every", &[BOOL], BOOL),
    ("grouping", &[ANY], INT4),
    ("ntile", &[INT4], INT4),
    ("percentile_cont percentile_disc cume_dist percent_rank", &[FLOAT8], NOT_INFERRED),
    ("current_schema current_database current_user session_user user", &[], Type::NAME),
    ("current_schemas", &[BOOL], Type::NAME_ARRAY),
    ("current_setting", &[TEXT, BOOL], TEXT),
    ("set_config", &[TEXT, TEXT, BOOL], TEXT),
    ("pg_backend_pid pg_trigger_depth", &[], INT4),
    ("hashtextextended", &[TEXT, INT8], INT8),
    ("pg_blocking_pids", &[INT4], Type::INT4_ARRAY),
    ("pg_cancel_backend pg_terminate_backend", &[INT4, INT8], BOOL),
    ("pg_sleep", &[FLOAT8], Type::VOID),
    ("pg_notify", &[TEXT, TEXT], Type::VOID),
    ("pg_notification_queue_usage", &[], FLOAT8),
    ("pg_listening_channels pg_export_snapshot", &[], TEXT),
];

/// Returns the types of a function's parameters and of its result, for arguments of these types.
fn signature(name: &str, arguments: &[Type]) -> (&'static [Type], Type) {
    let first = arguments.first().copied().unwrap_or(NOT_INFERRED);
    let is_exact = is_integer(first) || first == NUMERIC;
    match (name, arguments) {
        (ASSIGN_FUNCTION, [JSONB, _, _]) => (&[JSONB, TEXT, JSONB], JSONB),
        (ASSIGN_FUNCTION, [_, _, _]) => (&[ARRAY, INT4, SAME], ARRAY),
        (ASSIGN_FUNCTION, _) => (&[ARRAY, INT4, INT4, ARRAY], ARRAY),
        ("width_bucket", [_, _]) => (&[SAME, ARRAY], INT4),
        ("width_bucket", _) => (&[FLOAT8, FLOAT8, FLOAT8, INT4], INT4),
        ("all", _) => (&[Type::TEXT_ARRAY], TEXT),
        ("sum", [Type::INT2 | Type::INT4]) => (&[ANY], INT8),
        ("sum" | "avg", _) if is_exact => (&[ANY], NUMERIC),
        ("avg", _) if is_float(first) => (&[ANY], FLOAT8),
        ("sum" | "avg", _) => (&[SAME], SAME),
        ("ceil" | "ceiling" | "floor" | "sign" | "round" | "trunc", [NUMERIC]) => (&[ANY], NUMERIC),
        ("ceil" | "ceiling" | "floor" | "sign" | "round" | "trunc", [_]) if first != NOT_INFERRED => {
            (&[FLOAT8], FLOAT8)
        }
        ("round" | "trunc", _) if is_exact => (&[NUMERIC, INT4], NUMERIC),
        ("substr" | "substring", _) if first.is_string() && first != NOT_INFERRED => (&[TEXT, INT4], TEXT),
        ("substr" | "substring", [Type::BIT | Type::VARBIT, ..]) => (&[ANY, INT4], Type::BIT),
        ("substr" | "substring", [BYTEA, ..]) => (&[BYTEA, INT4], BYTEA),
        ("overlay", _) if arguments.contains(&BYTEA) => (&[BYTEA, BYTEA, INT4], BYTEA),
        ("strpos", _) if arguments.contains(&BYTEA) => (&[BYTEA], INT4),
        ("overlaps", _) if arguments.contains(&Type::TIME) => (&[Type::TIME], BOOL),
        ("overlaps", _) if arguments.contains(&Type::TIMESTAMP) && !arguments.contains(&TIMESTAMPTZ) => {
            (&[Type::TIMESTAMP], BOOL)
        }
        ("age", _) if arguments.contains(&Type::TIMESTAMP) && !arguments.contains(&TIMESTAMPTZ) => {
            (&[Type::TIMESTAMP], INTERVAL)
        }
        ("overlaps", _) => (&[TIMESTAMPTZ], BOOL),
        ("overlay", [Type::BIT | Type::VARBIT, ..]) => (&[ANY, Type::BIT, INT4], Type::BIT),
        ("date_trunc", [_, Type::TIMESTAMP | TIMESTAMPTZ | INTERVAL, ..]) => (&[TEXT, SAME, TEXT], SAME),
        ("timezone", [_, Type::TIMESTAMP]) => (&[TEXT, ANY], TIMESTAMPTZ),
        ("timezone", [_, TIMESTAMPTZ | UNTYPED]) => (&[TEXT, TIMESTAMPTZ], Type::TIMESTAMP),
        ("abs", [UNTYPED]) => (&[FLOAT8], FLOAT8),
        ("to_timestamp", [UNTYPED]) => (&[FLOAT8], TIMESTAMPTZ),
        ("generate_series", _) if arguments.iter().any(|ty| is_date_or_timestamp(*ty)) => {
            (&[SAME, SAME, INTERVAL], SAME)
        }
        ("generate_series", _) if arguments.iter().all(|ty| matches!(*ty, UNTYPED | Type::INT2)) => (&[INT4], INT4),
        ("generate_series", _) => (&[SAME], SAME),
        ("series_as_array", _) => (signature("generate_series", arguments).0, ARRAY),
        (_, [_]) if name.contains("advisory") => (&[INT8], NOT_INFERRED),
        _ if name.contains("advisory") => (&[INT4], NOT_INFERRED),
        _ => {
            let listed = SIGNATURES.iter().find(|(names, ..)| names.split(' ').any(|known| known == name));
            let listed = listed.map(|(_, parameters, result)| (*parameters, *result));
            listed.or_else(|| catalog_signature(name, arguments.len())).unwrap_or((&[], NOT_INFERRED))
        }
    }
}

fn catalog_signature(name: &str, count: usize) -> Option<(&'static [Type], Type)> {
    let function = pgcatalog::functions::FUNCTIONS.iter().find(|function| function.name == name)?;
    Some((*function.signatures.iter().find(|parameters| parameters.len() == count)?, function.returns))
}

fn values_of(arguments: &[FunctionArg]) -> impl Iterator<Item = &Expr> {
    arguments.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    })
}

impl Inference<'_> {
    pub fn function(&mut self, function: &Function) -> Result<InferredType> {
        if let Some((number, arguments)) = probed_call(function) {
            let shown = |typed: InferredType| typed.domain.filter(|_| probes_type_of(function)).unwrap_or(typed.ty);
            let types = arguments.into_iter().map(|argument| self.expr(argument).map(shown)).collect::<Result<_>>()?;
            self.probed_calls.insert(number, types);
            return Ok(InferredType::of(NOT_INFERRED));
        }
        if let Some((ty, value)) = typed_result(function) {
            self.expr(value)?;
            // As for a column, NUMERIC without a precision has a fixed scale only in the engine.
            let is_padded = matches!(ty.scalar(), ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, .. });
            return Ok(InferredType { is_padded, ..InferredType::of(Type::of_column(ty).0) });
        }
        let mut keys: Vec<&Expr> = Vec::new();
        let arguments = match &function.args {
            FunctionArguments::None => &[][..],
            FunctionArguments::Subquery(query) => {
                return self.query(query, &[]).map(|_| InferredType::of(NOT_INFERRED));
            }
            FunctionArguments::List(list) => {
                for clause in &list.clauses {
                    if let FunctionArgumentClause::OrderBy(sorts) = clause {
                        keys.extend(sorts.iter().map(|sort| &sort.expr));
                    }
                }
                &list.args[..]
            }
        };
        let mut typed = self.call(&function.name, arguments)?;
        keys.into_iter().try_for_each(|key| self.expr(key).map(drop))?;
        function.filter.iter().try_for_each(|condition| self.infer_expr_as(condition, BOOL))?;
        for sort in &function.within_group {
            let sorted = self.expr(&sort.expr)?.ty;
            let name = function.name.to_string().to_lowercase();
            typed = InferredType::of(if name == "mode" || name == "percentile_disc" {
                operand_type(sorted)
            } else {
                NOT_INFERRED
            });
        }
        if let Some(WindowType::WindowSpec(window)) = &function.over {
            self.window(window)?;
        }
        Ok(typed)
    }

    fn window(&mut self, window: &WindowSpec) -> Result<()> {
        let mut sorted = NOT_INFERRED;
        for key in window.partition_by.iter().chain(window.order_by.iter().map(|sort| &sort.expr)) {
            sorted = self.expr(key)?.ty;
        }
        let Some(frame) = &window.window_frame else { return Ok(()) };
        let distance = match frame.units {
            WindowFrameUnits::Range if is_date_or_timestamp(sorted) || sorted == Type::TIME => INTERVAL,
            WindowFrameUnits::Range => sorted,
            _ => INT8,
        };
        for bound in std::iter::once(&frame.start_bound).chain(&frame.end_bound) {
            if let WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset)) = bound {
                self.infer_expr_as(offset, distance)?;
            }
        }
        Ok(())
    }

    pub fn call(&mut self, name: &ObjectName, arguments: &[FunctionArg]) -> Result<InferredType> {
        let name = name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text);
        self.apply(&name.unwrap_or_default(), &Vec::from_iter(values_of(arguments)))
    }

    fn apply(&mut self, name: &str, arguments: &[&Expr]) -> Result<InferredType> {
        self.reads_fields |= name == "get_field";
        let typed = arguments.iter().map(|argument| self.expr(argument)).collect::<Result<Vec<_>>>()?;
        let (parameters, result) = signature(name, &typed.iter().map(|argument| argument.ty).collect::<Vec<_>>());
        let parameters = || parameters.iter().chain(parameters.last().into_iter().cycle()).copied();
        let same = common_inferred_type(parameters().zip(&typed).filter_map(|(parameter, argument)| match parameter {
            SAME => Some(*argument),
            ARRAY => Some(InferredType::of(element_type(argument.ty))),
            _ => None,
        }));
        let actual = |ty: Type| match ty {
            SAME => text_if_untyped(same.ty),
            ARRAY => array_type(same.ty),
            ty => ty,
        };
        parameters().zip(arguments).for_each(|(ty, argument)| self.parameters.infer(argument, actual(ty)));
        if matches!(name, "coalesce" | "greatest" | "least") {
            self.parameters.cast_fractional_parameters(arguments, &typed);
        }
        if let ("pg_typeof", [argument]) = (name, arguments) {
            // As a literal, a number would get its type from its value, and a string or NULL would have none.
            for ty in [Type::INT2, INT4, INT8, Type::OID, NUMERIC, FLOAT8, BOOL, BYTEA, TEXT] {
                self.parameters.convert(argument, &[ty], ty);
            }
        }
        Ok(match name {
            "coalesce" | "greatest" | "least" if is_known(same.ty) => same,
            "min" | "max" | "nullif" if same.ty == Type::VARCHAR => InferredType::of(TEXT),
            "nullif" if typed.first().is_some_and(|first| is_known(first.ty)) => {
                InferredType { source: None, domain: None, ..typed[0] }
            }
            "sum" | "min" | "max" | "abs" | "first_value" | "last_value" | "lag" | "lead" => InferredType {
                is_padded: typed.first().is_some_and(|first| first.is_padded),
                ..InferredType::of(actual(result))
            },
            _ => InferredType::of(actual(result)),
        })
    }

    /// Infers a call that has a syntax of its own. Returns None for any other expression.
    pub fn keyword_call(&mut self, expr: &Expr) -> Result<Option<Type>> {
        let (name, arguments): (&str, Vec<&Expr>) = match expr {
            Expr::Extract { expr, .. } => {
                self.parameters.infer(expr, TIMESTAMPTZ);
                return self.expr(expr).map(|_| Some(NUMERIC));
            }
            Expr::AtTimeZone { timestamp, time_zone } => ("timezone", vec![time_zone, timestamp]),
            Expr::Ceil { expr, .. } | Expr::Floor { expr, .. } => ("ceil", vec![expr]),
            Expr::Position { expr, r#in } => ("strpos", vec![r#in, expr]),
            Expr::Substring { expr, substring_from, substring_for, .. } => (
                "substr",
                [Some(&**expr), substring_from.as_deref(), substring_for.as_deref()].into_iter().flatten().collect(),
            ),
            Expr::Trim { expr, trim_what, trim_characters, .. } => {
                let characters = trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
                ("btrim", characters.chain([&**expr]).collect())
            }
            Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                ("overlay", [&**expr, overlay_what, overlay_from].into_iter().chain(overlay_for.as_deref()).collect())
            }
            _ => return Ok(None),
        };
        self.apply(name, &arguments).map(|typed| Some(typed.ty))
    }
}
