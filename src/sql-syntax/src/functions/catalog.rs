//! The functions that describe the objects of `pg_catalog`, in the format of `functions`.

pub const CATALOG_FUNCTIONS: &str = "
to_regclass, to_regtype, to_regproc, to_regprocedure, to_regnamespace, to_regrole | name | regclass, regtype and so on | the object with this name; NULL if there is none
pg_typeof | value | regtype | the type of the value
format_type | type, modifier | TEXT | the SQL name of a type; the modifier may be NULL
oidvectortypes | oidvector | TEXT | the SQL names of the types, with commas
obj_description, shobj_description | oid [, catalog] | TEXT | the comment on an object; NULL for one that cannot have any
col_description | table, number | TEXT | the comment on a column
pg_get_constraintdef, pg_get_viewdef, pg_get_ruledef, pg_get_triggerdef | oid [, pretty] | TEXT | the definition of the object
pg_get_indexdef | index [, number, pretty] | TEXT | the statement that creates an index, or one of its columns
pg_get_expr | expression, table [, pretty] | TEXT | the text of a default or a condition in `pg_attrdef` or `pg_constraint`
pg_get_functiondef | routine | TEXT | the statement that creates a routine; needs the right to execute it
pg_get_function_sqlbody | routine | TEXT | a RETURN or BEGIN ATOMIC body, in the latter form; NULL for one in quotes
pg_get_function_arguments, pg_get_function_identity_arguments, pg_get_function_result | routine | TEXT | the parameters of a routine with and without defaults; its result
pg_get_serial_sequence | table, column | TEXT | the name of the sequence of a SERIAL or identity column
pg_get_userbyid | role | name | the name of a role
pg_get_keywords | | rows | PostgreSQL's keywords; only in FROM
pg_show_all_settings | | rows | those of `pg_settings`; only in FROM
pg_options_to_table | array | rows | each element `name=value` as `option_name` and `option_value`; only in FROM
acldefault | kind, owner | aclitem[] | the privileges that an object has while its access control list is NULL
has_table_privilege, has_any_column_privilege, has_sequence_privilege, has_function_privilege, has_schema_privilege, has_database_privilege | [role,] object, privileges | BOOLEAN | whether the role, by default the caller, has one of the privileges
has_column_privilege | [role,] table, column, privileges | BOOLEAN | the same for the table of a column
pg_has_role | [member,] role, privileges | BOOLEAN | whether one role is a member of another
pg_table_is_visible, pg_type_is_visible, pg_function_is_visible, pg_collation_is_visible, pg_opclass_is_visible, pg_opfamily_is_visible | oid | BOOLEAN | whether the object can be named without its schema
pg_relation_is_publishable | table | BOOLEAN | whether the relation is a user's table
pg_column_is_updatable | table, number, with triggers | BOOLEAN | whether UPDATE can set the column: true for a user's table, false for a view
pg_relation_is_updatable | table, with triggers | INTEGER | 28 for a user's table, which takes INSERT, UPDATE and DELETE; otherwise 0
pg_relation_size, pg_table_size, pg_indexes_size, pg_total_relation_size, pg_database_size | object | BIGINT | the bytes in the whole cluster, estimated from row counts and column types
pg_size_pretty | bytes | TEXT | a size with its unit
pg_tablespace_location | tablespace | TEXT | an empty string
pg_my_temp_schema | | oid | the session's [temporary schema](temporary-tables.md); 0 if it has none
pg_is_other_temp_schema | oid | BOOLEAN | whether it is the temporary schema of another session
pg_is_wal_replay_paused | | BOOLEAN | false
getdatabaseencoding | | name | `UTF8`
pg_encoding_to_char, pg_char_to_encoding | number; name | name; INTEGER | converts between an encoding's number and its name
pg_get_partkeydef, pg_get_statisticsobjdef_columns, pg_stat_get_numscans, pg_conversion_is_visible, pg_operator_is_visible, pg_statistics_obj_is_visible, pg_ts_config_is_visible | oid | as in PostgreSQL | NULL: picodata has no such objects or counters
";
