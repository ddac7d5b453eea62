"""`VARIADIC array` in calls of the built-in functions that take arguments of any type."""

from pg.comparison import assert_same, execute_in_both

CALLS = ["concat(", "concat_ws('-', ", "concat_ws(NULL, ", "format('%s|%L', ", "format('a', ", "num_nulls("]
CALLS += ["num_nonnulls(", "json_build_array(", "jsonb_build_array(", "json_build_object(", "jsonb_build_object("]
ARRAYS = ["ARRAY['a', NULL]", "ARRAY[NULL, 'a']", "ARRAY[1.50, 2]", "ARRAY[true, false]", "ARRAY[[1, 2], [3, 4]]"]
ARRAYS += ["ARRAY[DATE '2020-01-02']", "'{}'::int[]", "NULL::int[]", "(1)", "'{a}'", "ARRAY['t'::regclass, 't']", "a"]


def test_each_function_with_each_kind_of_array(pair):
    execute_in_both(
        pair, "CREATE TABLE t (id int PRIMARY KEY, a char(2)[]);\nINSERT INTO t VALUES (1, '{a,b}'), (2, NULL)"
    )
    assert_same(pair, [f"SELECT {call}VARIADIC {array}) FROM t ORDER BY id" for call in CALLS for array in ARRAYS])
