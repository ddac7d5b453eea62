//! PostgreSQL's types, and the description of a result's columns.
//!
//! One table has the types of columns and expressions, and those that only the catalog's relations use. The wire
//! formats, `pg_type` and `format_type` all read it.

use crate::oids::USER_TYPES;
use model::routine::SignatureType;
use model::types::TypeSpelling;
use model::{Column, ColumnType};
use std::fmt;
use std::sync::Arc;

/// The modifier of a type that has no length or precision.
pub const NO_MODIFIER: i32 = -1;
/// PostgreSQL adds the size of a value's header to each length and precision in a modifier.
pub(crate) const MODIFIER_OFFSET: i32 = 4;

/// A PostgreSQL type, identified by its OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Type(pub u32);

/// The facts about a type that `pg_type` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypeInfo {
    pub ty: Type,
    /// The internal name, such as `int4` or `_int4`.
    pub name: &'static str,
    /// The name in SQL, such as `integer` or `integer[]`.
    pub sql_name: &'static str,
    /// The size of a value in bytes; negative if it varies.
    pub length: i16,
    /// The letter of `typcategory`.
    pub category: char,
    /// The type of the elements of an array or a vector.
    pub element: Option<Type>,
    pub array: Option<Type>,
    /// The start of the names of the type's functions, which end with `in`, `out`, `recv` and `send`.
    pub routine_prefix: &'static str,
}

/// Defines the constants of `Type`, their table, and the lookup of an OID in it.
macro_rules! types {
    (
        with_arrays {$(
            $ty:ident = $oid:literal, $array:ident = $array_oid:literal,
            $name:literal, $sql_name:literal, $length:literal, $category:literal, $prefix:literal;
        )*}
        without_arrays {$(
            $lone:ident = $lone_oid:literal, $lone_name:literal, $lone_length:literal, $lone_category:literal,
            $lone_prefix:literal;
        )*}
    ) => {
        impl Type {
            $(pub const $ty: Type = Type($oid); pub const $array: Type = Type($array_oid);)*
            $(pub const $lone: Type = Type($lone_oid);)*

            /// None for an OID that is not one of our types.
            pub const fn info(self) -> Option<&'static TypeInfo> {
                Some(match self.0 {
                    $($oid => const { &TypeInfo {
                        ty: Type::$ty,
                        name: $name,
                        sql_name: $sql_name,
                        length: $length,
                        category: $category,
                        element: Type::$ty.vector_element(),
                        array: Some(Type::$array),
                        routine_prefix: $prefix,
                    } },
                    $array_oid => const { &TypeInfo {
                        ty: Type::$array,
                        name: concat!("_", $name),
                        sql_name: concat!($sql_name, "[]"),
                        length: -1,
                        category: if $category == 'P' { 'P' } else { 'A' },
                        element: Some(Type::$ty),
                        array: None,
                        routine_prefix: "array_",
                    } },)*
                    $($lone_oid => &TypeInfo {
                        ty: Type::$lone,
                        name: $lone_name,
                        sql_name: $lone_name,
                        length: $lone_length,
                        category: $lone_category,
                        element: None,
                        array: None,
                        routine_prefix: $lone_prefix,
                    },)*
                    _ => return None,
                })
            }
        }

        /// All types, arrays included.
        pub const TYPES: &[TypeInfo] = &[$(listed(Type::$ty), listed(Type::$array),)* $(listed(Type::$lone),)*];
    };
}

/// Runs only at compile time, where a missing type fails the build.
const fn listed(ty: Type) -> TypeInfo {
    let Some(info) = ty.info() else { unreachable!() };
    *info
}

types! {
    with_arrays {
        BOOL = 16, BOOL_ARRAY = 1000, "bool", "boolean", 1, 'B', "bool";
        BYTEA = 17, BYTEA_ARRAY = 1001, "bytea", "bytea", -1, 'U', "bytea";
        CHAR = 18, CHAR_ARRAY = 1002, "char", "\"char\"", 1, 'Z', "char";
        NAME = 19, NAME_ARRAY = 1003, "name", "name", 64, 'S', "name";
        INT8 = 20, INT8_ARRAY = 1016, "int8", "bigint", 8, 'N', "int8";
        INT2 = 21, INT2_ARRAY = 1005, "int2", "smallint", 2, 'N', "int2";
        INT2VECTOR = 22, INT2VECTOR_ARRAY = 1006, "int2vector", "int2vector", -1, 'A', "int2vector";
        INT4 = 23, INT4_ARRAY = 1007, "int4", "integer", 4, 'N', "int4";
        REGPROC = 24, REGPROC_ARRAY = 1008, "regproc", "regproc", 4, 'N', "regproc";
        TEXT = 25, TEXT_ARRAY = 1009, "text", "text", -1, 'S', "text";
        OID = 26, OID_ARRAY = 1028, "oid", "oid", 4, 'N', "oid";
        XID = 28, XID_ARRAY = 1011, "xid", "xid", 4, 'U', "xid";
        OIDVECTOR = 30, OIDVECTOR_ARRAY = 1013, "oidvector", "oidvector", -1, 'A', "oidvector";
        JSON = 114, JSON_ARRAY = 199, "json", "json", -1, 'U', "json_";
        FLOAT4 = 700, FLOAT4_ARRAY = 1021, "float4", "real", 4, 'N', "float4";
        FLOAT8 = 701, FLOAT8_ARRAY = 1022, "float8", "double precision", 8, 'N', "float8";
        INET = 869, INET_ARRAY = 1041, "inet", "inet", -1, 'I', "inet_";
        ACLITEM = 1033, ACLITEM_ARRAY = 1034, "aclitem", "aclitem", 12, 'U', "aclitem";
        BPCHAR = 1042, BPCHAR_ARRAY = 1014, "bpchar", "character", -1, 'S', "bpchar";
        VARCHAR = 1043, VARCHAR_ARRAY = 1015, "varchar", "character varying", -1, 'S', "varchar";
        DATE = 1082, DATE_ARRAY = 1182, "date", "date", 4, 'D', "date_";
        TIME = 1083, TIME_ARRAY = 1183, "time", "time without time zone", 8, 'D', "time_";
        TIMESTAMP = 1114, TIMESTAMP_ARRAY = 1115, "timestamp", "timestamp without time zone", 8, 'D', "timestamp_";
        TIMESTAMPTZ = 1184, TIMESTAMPTZ_ARRAY = 1185, "timestamptz", "timestamp with time zone", 8, 'D', "timestamptz_";
        INTERVAL = 1186, INTERVAL_ARRAY = 1187, "interval", "interval", 16, 'T', "interval_";
        BIT = 1560, BIT_ARRAY = 1561, "bit", "bit", -1, 'V', "bit_";
        VARBIT = 1562, VARBIT_ARRAY = 1563, "varbit", "bit varying", -1, 'V', "varbit_";
        NUMERIC = 1700, NUMERIC_ARRAY = 1231, "numeric", "numeric", -1, 'N', "numeric_";
        REGPROCEDURE = 2202, REGPROCEDURE_ARRAY = 2207, "regprocedure", "regprocedure", 4, 'N', "regprocedure";
        REGCLASS = 2205, REGCLASS_ARRAY = 2210, "regclass", "regclass", 4, 'N', "regclass";
        REGTYPE = 2206, REGTYPE_ARRAY = 2211, "regtype", "regtype", 4, 'N', "regtype";
        UUID = 2950, UUID_ARRAY = 2951, "uuid", "uuid", 16, 'U', "uuid_";
        JSONB = 3802, JSONB_ARRAY = 3807, "jsonb", "jsonb", -1, 'U', "jsonb_";
        JSONPATH = 4072, JSONPATH_ARRAY = 4073, "jsonpath", "jsonpath", -1, 'U', "jsonpath_";
        REGNAMESPACE = 4089, REGNAMESPACE_ARRAY = 4090, "regnamespace", "regnamespace", 4, 'N', "regnamespace";
        REGROLE = 4096, REGROLE_ARRAY = 4097, "regrole", "regrole", 4, 'N', "regrole";
        RECORD = 2249, RECORD_ARRAY = 2287, "record", "record", -1, 'P', "record_";
    }
    without_arrays {
        PG_NODE_TREE = 194, "pg_node_tree", -1, 'Z', "pg_node_tree_";
        UNKNOWN = 705, "unknown", -2, 'X', "unknown";
        CSTRING = 2275, "cstring", -2, 'P', "cstring_";
        ANYARRAY = 2277, "anyarray", -1, 'P', "anyarray_";
        VOID = 2278, "void", 4, 'P', "void_";
        TRIGGER = 2279, "trigger", 4, 'P', "trigger_";
    }
}

/// The names that SQL accepts besides those in the table.
const ALIASES: [(&str, Type); 5] = [
    ("char", Type::BPCHAR),
    ("dec", Type::NUMERIC),
    ("decimal", Type::NUMERIC),
    ("float", Type::FLOAT8),
    ("int", Type::INT4),
];

impl Type {
    /// The OID with which a client leaves the type of a parameter to the server.
    pub const UNSPECIFIED: Type = Type(0);

    const fn vector_element(self) -> Option<Type> {
        match self {
            Type::INT2VECTOR => Some(Type::INT2),
            Type::OIDVECTOR => Some(Type::OID),
            _ => None,
        }
    }

    /// Finds a type by its internal or its SQL name, in lower case and without a modifier: `int4`, `integer[]`. As in
    /// SQL, `char` is CHARACTER, and the catalog's single byte needs quotes.
    pub fn by_name(name: &str) -> Option<Type> {
        if let Some(element) = name.strip_suffix("[]") {
            return Self::by_name(element.trim_end_matches("[]").trim_end())?.array();
        }
        let alias = ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, ty)| *ty);
        alias.or_else(|| TYPES.iter().find(|info| info.name == name || info.sql_name == name).map(|info| info.ty))
    }

    /// The enum or the domain of this name.
    pub fn of_user_type(name: &str) -> Type {
        Type(USER_TYPES.start + 2 * model::user_type::oid_number(name))
    }

    pub fn of_signature(declared: &SignatureType) -> Type {
        match declared {
            SignatureType::Domain(name) => Self::of_user_type(name),
            SignatureType::Catalog(name) => Self::by_name(name).unwrap_or(Type::UNKNOWN),
        }
    }

    /// The type that a signature declares, if it is one of the catalog's.
    pub fn of_catalog(declared: Option<&SignatureType>) -> Option<Type> {
        declared.filter(|ty| matches!(ty, SignatureType::Catalog(_))).map(Self::of_signature)
    }

    /// Whether this is an enum, a domain or an array of them. Only the catalog knows its name.
    pub fn is_user_defined(self) -> bool {
        USER_TYPES.contains(&self.0)
    }

    /// Whether a value of this type is a label. The values of a domain are described with its base type.
    pub fn is_enum(self) -> bool {
        self.is_user_defined() && self.0.is_multiple_of(2)
    }

    /// The size of a value in bytes; negative if it varies.
    pub fn length(self) -> i16 {
        self.info().map_or(-1, |info| info.length)
    }

    /// The type of the elements of an array or a vector.
    pub fn element(self) -> Option<Type> {
        if self.is_user_defined() { (!self.is_enum()).then(|| Type(self.0 - 1)) } else { self.info()?.element }
    }

    /// The type of an array of this type. An array of arrays has the type of those arrays.
    pub fn array(self) -> Option<Type> {
        if self.is_user_defined() {
            return Some(Type(self.0 | 1));
        }
        if self.is_array() { Some(self) } else { self.info()?.array }
    }

    pub fn is_array(self) -> bool {
        self.element().is_some() && !self.is_vector()
    }

    /// Whether this is `int2vector` or `oidvector`: an array that counts from 0, and is printed without braces.
    pub fn is_vector(self) -> bool {
        self.vector_element().is_some()
    }

    /// Whether this is `regclass` or another OID that is printed as the name of its object.
    pub fn is_oid_alias(self) -> bool {
        matches!(
            self,
            Type::REGPROC | Type::REGPROCEDURE | Type::REGCLASS | Type::REGTYPE | Type::REGNAMESPACE | Type::REGROLE
        )
    }

    /// Whether values of this type are strings that any text is valid for.
    pub fn is_string(self) -> bool {
        matches!(self, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::UNKNOWN | Type::UNSPECIFIED)
    }

    /// Returns the type of a column, and its modifier.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of_column(ty: ColumnType) -> (Type, i32) {
        use ColumnType as T;
        let plain = match ty {
            T::Decimal { precision, scale } => {
                return (Type::NUMERIC, (i32::from(precision) << 16 | i32::from(scale)) + MODIFIER_OFFSET);
            }
            T::Numeric { digits: Some(it) } => {
                return (
                    Type::NUMERIC,
                    (i32::from(it.precision) << 16 | i32::from(it.scale) & 0x7ff) + MODIFIER_OFFSET,
                );
            }
            T::Numeric { digits: None } => Type::NUMERIC,
            T::Char { length } => return (Type::BPCHAR, MODIFIER_OFFSET.saturating_add_unsigned(length)),
            T::Varchar { length } => return (Type::VARCHAR, MODIFIER_OFFSET.saturating_add_unsigned(length)),
            T::Bit { length, is_varying } => {
                let modifier = length.map_or(NO_MODIFIER, |length| i32::try_from(length).unwrap_or(i32::MAX));
                return (if is_varying { Type::VARBIT } else { Type::BIT }, modifier);
            }
            T::Boolean => Type::BOOL,
            T::SmallInt => Type::INT2,
            T::Integer => Type::INT4,
            T::BigInt | T::Unsigned => Type::INT8,
            T::Real => Type::FLOAT4,
            T::Double => Type::FLOAT8,
            T::Text => Type::TEXT,
            T::Varbinary => Type::BYTEA,
            T::Uuid => Type::UUID,
            T::Date => Type::DATE,
            T::Time => Type::TIME,
            T::Timestamp => Type::TIMESTAMP,
            T::TimestampTz => Type::TIMESTAMPTZ,
            T::Json => Type::JSON,
            T::Jsonb => Type::JSONB,
            T::Interval => Type::INTERVAL,
            T::Inet => Type::INET,
            T::Enum(ty) => Type::of_user_type(&ty.name),
            T::Array(_) => return Self::of_spelling(ty, None),
        };
        (plain, NO_MODIFIER)
    }

    /// Like `of_column`, for a type that was written as one of PostgreSQL's which is stored as another.
    pub fn of_spelling(ty: ColumnType, spelling: Option<TypeSpelling>) -> (Type, i32) {
        if let Some(element) = ty.element() {
            let (element, modifier) = Self::of_spelling(element, spelling);
            return (element.array().unwrap_or(Type::TEXT_ARRAY), modifier);
        }
        match spelling {
            Some(TypeSpelling::Varchar) => (Type::VARCHAR, NO_MODIFIER),
            Some(TypeSpelling::Jsonb) => (Type::JSONB, NO_MODIFIER),
            Some(TypeSpelling::Numeric) => (Type::NUMERIC, NO_MODIFIER),
            Some(TypeSpelling::Precision(digits)) => (Self::of_column(ty).0, digits.into()),
            Some(TypeSpelling::Serial) | None => Self::of_column(ty),
        }
    }

    /// Returns the type with which a table's column was declared, and its modifier.
    pub fn of_declared(column: &Column) -> (Type, i32) {
        Self::of_spelling(column.ty, column.spelling)
    }

    /// The type of a column that is declared with this type and no modifier. None for arrays, intervals, `inet`, bit
    /// strings, and the types that only the catalog knows.
    pub fn column_type(self) -> Option<ColumnType> {
        use ColumnType as T;
        Some(match self {
            Type::BOOL => T::Boolean,
            Type::INT2 => T::SmallInt,
            Type::INT4 => T::Integer,
            Type::INT8 => T::BigInt,
            Type::FLOAT4 => T::Real,
            Type::FLOAT8 => T::Double,
            Type::NUMERIC => T::from_name("numeric")?,
            Type::TEXT | Type::VARCHAR | Type::BPCHAR => T::Text,
            Type::BYTEA => T::Varbinary,
            Type::UUID => T::Uuid,
            Type::DATE => T::Date,
            Type::TIME => T::Time,
            Type::TIMESTAMP => T::Timestamp,
            Type::TIMESTAMPTZ => T::TimestampTz,
            Type::JSON => T::Json,
            Type::JSONB => T::Jsonb,
            _ => return None,
        })
    }

    /// Returns the SQL name with a modifier, as `format_type` does: `character varying(20)[]`.
    pub fn format(self, modifier: i32) -> String {
        if let Some(element) = self.element().filter(|_| self.is_array()) {
            return element.format(modifier) + "[]";
        }
        let size = modifier.saturating_sub(MODIFIER_OFFSET);
        match self {
            Type::BPCHAR if size < 0 => "bpchar".to_owned(),
            Type::BPCHAR | Type::VARCHAR if size >= 0 => format!("{self}({size})"),
            Type::BIT if modifier < 0 => "\"bit\"".to_owned(),
            Type::BIT | Type::VARBIT if modifier >= 0 => format!("{self}({modifier})"),
            // The scale has 11 bits and a sign.
            Type::NUMERIC if size >= 0 => format!("{self}({},{})", size >> 16, (size & 0x7ff ^ 0x400) - 0x400),
            Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ if modifier >= 0 => {
                self.to_string().replacen(' ', &format!("({modifier}) "), 1)
            }
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Type {
    /// The SQL name, or PostgreSQL's `???` for an OID that is not a type.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.info().map_or("???", |info| info.sql_name))
    }
}

/// The format of a value in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Binary,
}

impl Format {
    /// Picks from the formats of a Bind message: none means text, and a single one applies to all columns.
    pub fn of_column(formats: &[Format], column: usize) -> Format {
        match formats {
            [all] => *all,
            each => each.get(column).copied().unwrap_or(Format::Text),
        }
    }
}

/// A column of a result, as the message RowDescription describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub ty: Type,
    /// PostgreSQL's type modifier, such as the length of a VARCHAR plus 4; -1 for none.
    pub modifier: i32,
    /// The OID of the table and the number of the column, if the field is a plain column of a table.
    pub source: Option<(u32, i16)>,
    /// Whether it is a `numeric` that the engine pads to a fixed scale, which PostgreSQL does not. Its values are sent
    /// without the zeros at the end of the fraction.
    pub is_padded: bool,
}

impl Field {
    /// A field without a modifier or a source.
    pub fn new(name: impl Into<String>, ty: Type) -> Self {
        Self { name: name.into(), ty, modifier: NO_MODIFIER, source: None, is_padded: false }
    }
}

/// The types of a statement's parameters and of its result, which are known before it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub parameters: Vec<Type>,
    /// The number of parameters that the text takes. A client may declare more.
    pub used_count: usize,
    /// None if the statement returns no rows.
    pub fields: Option<Arc<[Field]>>,
    /// The text to execute in place of the statement's, if some parameters need a CAST to keep their types.
    pub typed_text: Option<Arc<str>>,
    /// The parameters that get a domain as their type, by ascending position, with the base types that they must fit.
    /// Their casts would cut a value that is too long.
    pub sized_parameters: Vec<(usize, ColumnType)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_is_found_by_its_oid_and_its_sql_name() {
        for info in TYPES {
            assert_eq!(info.ty.info(), Some(info));
            assert_eq!(Type::by_name(info.sql_name), Some(info.ty), "{}", info.name);
            assert!(info.array.is_none_or(|array| array.element() == Some(info.ty)), "{}", info.name);
        }
        assert_eq!(Type::by_name("int[][]"), Some(Type::INT4_ARRAY));
        assert_eq!(Type::by_name("char"), Some(Type::BPCHAR));
        assert_eq!(Type(600).info(), None);
    }

    #[test]
    fn modifiers_are_formatted_as_they_were_declared() {
        let formatted = |ty| {
            let (ty, modifier) = Type::of_column(ty);
            ty.format(modifier)
        };
        assert_eq!(formatted(ColumnType::Decimal { precision: 10, scale: 2 }), "numeric(10,2)");
        assert_eq!(formatted(ColumnType::Char { length: 3 }), "character(3)");
        assert_eq!(formatted(ColumnType::TimestampTz), "timestamp with time zone");
        assert_eq!(Type::VARCHAR_ARRAY.format(24), "character varying(20)[]");
        assert_eq!(Type::TIME.format(3), "time(3) without time zone");
    }
}
