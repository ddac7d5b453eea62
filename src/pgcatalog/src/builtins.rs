//! The objects that every database has, with PostgreSQL's OIDs where clients may rely on them.

use crate::functions::FUNCTIONS;
use crate::indexes::access_method;
use model::aggregate::BUILT_IN_TRANSITIONS;
use model::index::IndexMethod;
use model::routine::Language;
use postgres::types::{TYPES, Type};
use std::collections::BTreeSet;
use std::sync::LazyLock;

pub const SUPERUSER_OID: u32 = 10;
pub const HEAP_ACCESS_METHOD: u32 = 2;
pub const DEFAULT_COLLATION: u32 = 100;
pub const C_COLLATION: u32 = 950;
pub const COLLATIONS: [(u32, &str); 3] = [(DEFAULT_COLLATION, "default"), (C_COLLATION, "C"), (951, "POSIX")];
pub const TABLESPACES: [(u32, &str); 2] = [(1663, "pg_default"), (1664, "pg_global")];
pub const INTERNAL_LANGUAGE: u32 = 12;
pub const LANGUAGES: [Language; 3] = [Language::Sql, Language::Plpgsql, Language::Lua];

/// The encodings in the order of their numbers.
pub const ENCODINGS: &str = "SQL_ASCII EUC_JP EUC_CN EUC_KR EUC_TW EUC_JIS_2004 UTF8 MULE_INTERNAL LATIN1 LATIN2 \
    LATIN3 LATIN4 LATIN5 LATIN6 LATIN7 LATIN8 LATIN9 LATIN10 WIN1256 WIN1258 WIN866 WIN874 KOI8R WIN1251 WIN1252 \
    ISO_8859_5 ISO_8859_6 ISO_8859_7 ISO_8859_8 WIN1250 WIN1253 WIN1254 WIN1255 WIN1257 KOI8U SJIS BIG5 GBK UHC \
    GB18030 JOHAB SHIFT_JIS_2004";

pub fn language_oid(language: Language) -> u32 {
    match language {
        Language::Sql => 14,
        Language::Plpgsql => 13_563,
        Language::Lua => 13_564,
    }
}

/// The operator families of B-trees.
pub const OPERATOR_FAMILIES: [(u32, &str); 13] = [
    (423, "bit_ops"),
    (424, "bool_ops"),
    (426, "bpchar_ops"),
    (428, "bytea_ops"),
    (434, "datetime_ops"),
    (1970, "float_ops"),
    (1974, "network_ops"),
    (1976, "integer_ops"),
    (1988, "numeric_ops"),
    (1994, "text_ops"),
    (1996, "time_ops"),
    (2002, "varbit_ops"),
    (2968, "uuid_ops"),
];

/// The types that an index can have, each with the OIDs of its operator class and of that class's family.
pub const OPERATOR_CLASSES: [(Type, u32, u32); 18] = [
    (Type::BIT, 10_002, 423),
    (Type::BOOL, 10_003, 424),
    (Type::BPCHAR, 10_004, 426),
    (Type::BYTEA, 10_006, 428),
    (Type::DATE, 3122, 434),
    (Type::FLOAT4, 10_012, 1970),
    (Type::FLOAT8, 3123, 1970),
    (Type::INET, 10_015, 1974),
    (Type::INT2, 1979, 1976),
    (Type::INT4, 1978, 1976),
    (Type::INT8, 3124, 1976),
    (Type::NUMERIC, 3125, 1988),
    (Type::TEXT, 3126, 1994),
    (Type::TIME, 10_038, 1996),
    (Type::TIMESTAMP, 3128, 434),
    (Type::TIMESTAMPTZ, 3127, 434),
    (Type::UUID, 10_065, 2968),
    (Type::VARBIT, 10_043, 2002),
];

pub fn operator_class(ty: Type) -> u32 {
    let ty = if ty == Type::VARCHAR { Type::TEXT } else { ty };
    OPERATOR_CLASSES.iter().find(|(known, ..)| *known == ty).map_or(0, |(_, class, _)| *class)
}

pub fn collation_oid(ty: Type) -> u32 {
    match ty.element().filter(|_| ty != Type::NAME).unwrap_or(ty) {
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::PG_NODE_TREE => DEFAULT_COLLATION,
        Type::NAME => C_COLLATION,
        _ => 0,
    }
}

/// How PostgreSQL stores the values of a type. psql shows it.
pub struct TypeStorage {
    pub is_by_value: bool,
    pub alignment: char,
    pub strategy: char,
}

pub fn type_storage(ty: Type) -> TypeStorage {
    let length = if ty.is_enum() { 4 } else { ty.length() };
    let is_wide = |ty: Type| ty.length() == 8 || matches!(ty, Type::INTERVAL | Type::RECORD | Type::ANYARRAY);
    let alignment = match length {
        _ if is_wide(ty) || ty.element().is_some_and(is_wide) => 'd',
        1 | 16 | 64 | -2 => 'c',
        2 => 's',
        _ => 'i',
    };
    let strategy = match ty {
        Type::NUMERIC | Type::INET => 'm',
        Type::INT2VECTOR | Type::OIDVECTOR => 'p',
        _ if length == -1 => 'x',
        _ => 'p',
    };
    TypeStorage { is_by_value: matches!(length, 1 | 2 | 4 | 8), alignment, strategy }
}

/// A built-in row of `pg_proc`.
pub struct Procedure {
    pub oid: u32,
    pub name: String,
    pub parameters: &'static [Type],
    pub returns: Type,
}

/// The first OID of the built-in routines. PostgreSQL leaves those from here to 9999 unassigned.
const PROCEDURE_OID_FIRST: u32 = 8000;

/// The catalog functions, and the routines that other rows refer to. Those cannot be called, but drivers classify a
/// type by the names of its routines.
pub static PROCEDURES: LazyLock<Vec<Procedure>> = LazyLock::new(|| {
    let callable = FUNCTIONS.iter().flat_map(|function| {
        function.signatures.iter().map(|parameters| (function.name.to_owned(), *parameters, function.returns))
    });
    let prefixes: BTreeSet<&str> = TYPES.iter().map(|info| info.routine_prefix).chain(["domain_", "enum_"]).collect();
    let of_types = prefixes.into_iter().flat_map(|prefix| {
        let ends = [("in", input_parameters(prefix)), ("out", &[]), ("recv", &[]), ("send", &[])];
        ends.map(|(end, parameters)| ([prefix, end].concat(), parameters, Type::VOID))
    });
    let handlers = ["array_subscript_handler", "heap_tableam_handler"].into_iter();
    let handlers = handlers.chain(IndexMethod::ALL.map(|method| access_method(method).1)).map(str::to_owned);
    let referenced = of_types.chain(handlers.map(|name| (name, &[][..], Type::VOID)));
    let transitions = BUILT_IN_TRANSITIONS.iter().map(|function| (function.name.to_owned(), &[][..], Type::VOID));
    let numbered = referenced.chain(callable).chain(transitions).zip(PROCEDURE_OID_FIRST..);
    numbered.map(|((name, parameters, returns), oid)| Procedure { oid, name, parameters, returns }).collect()
});

/// The parameters of the routine that reads a type from text. Clients name it as `array_in(cstring,oid,integer)`.
fn input_parameters(prefix: &str) -> &'static [Type] {
    match prefix {
        "array_" | "bpchar" | "domain_" | "interval_" | "numeric_" | "record_" | "time_" | "timestamp_"
        | "timestamptz_" | "varchar" => &[Type::CSTRING, Type::OID, Type::INT4],
        "enum_" => &[Type::CSTRING, Type::OID],
        _ => &[Type::CSTRING],
    }
}

pub fn find_procedure(oid: u32) -> Option<&'static Procedure> {
    PROCEDURES.get(oid.checked_sub(PROCEDURE_OID_FIRST)? as usize)
}

/// Returns the OID of a built-in routine; 0 for an unknown name.
pub fn procedure_oid(name: &str) -> u32 {
    PROCEDURES.iter().find(|procedure| procedure.name == name).map_or(0, |procedure| procedure.oid)
}
