//! Aggregate, window and table functions. Columns: names, arguments, result type, description.

pub const AGGREGATES: &str = "
any_value | value | same as the argument | an arbitrary value that is not NULL
approx_distinct | value | BIGINT | the approximate number of distinct values
approx_median | number | same as the argument | the approximate median
approx_percentile_cont | fraction [, centroids] WITHIN GROUP (ORDER BY number) | same as the number | the approximate percentile
approx_percentile_cont_with_weight | weight, fraction [, centroids] WITHIN GROUP (ORDER BY number) | same as the number | the approximate percentile of weighted rows
array_agg | value [ORDER BY ...] | array | an array of all values, including NULLs
avg, mean | number or interval | DECIMAL; DOUBLE for REAL and DOUBLE | the average
bit_and, bit_or, bit_xor | integer | same as the argument | the bitwise AND, OR or XOR of all values
bool_and, every | boolean | BOOLEAN | whether all values are true
bool_or | boolean | BOOLEAN | whether any value is true
corr | y, x | DOUBLE | the correlation coefficient
count | `*` or value | BIGINT | the number of rows, or of values that are not NULL
covar_pop | y, x | DOUBLE | the population covariance
covar_samp, covar | y, x | DOUBLE | the sample covariance
json_agg | value [ORDER BY ...] | JSON | a JSON array of all values, including NULLs
json_object_agg | name, value [ORDER BY ...] | JSON | a JSON object of all names and values
max, min | value | same as the argument | the largest or smallest value
median | number | same as the argument | the median
mode | WITHIN GROUP (ORDER BY value) | same as the value | the most frequent value
percentile_cont, quantile_cont | fraction WITHIN GROUP (ORDER BY number) | DOUBLE | the continuous percentile, interpolated between adjacent values if necessary
percentile_disc | fraction WITHIN GROUP (ORDER BY value) | same as the value | the discrete percentile: the first value whose position reaches the fraction
regr_avgx, regr_avgy, regr_count, regr_intercept, regr_r2, regr_slope, regr_sxx, regr_sxy, regr_syy | y, x | DOUBLE; BIGINT for `regr_count` | linear regression statistics of the points (x, y)
stddev, stddev_samp | number | DOUBLE | the sample standard deviation
stddev_pop | number | DOUBLE | the population standard deviation
string_agg | text, separator [ORDER BY ...] | TEXT | concatenates the values with a separator
sum | number or interval | BIGINT, DECIMAL, REAL, DOUBLE or INTERVAL | the sum
var_pop, var_population | number | DOUBLE | the population variance
variance, var, var_samp, var_sample | number | DOUBLE | the sample variance
";

pub const WINDOW_FUNCTIONS: &str = "
cume_dist | | DOUBLE | the cumulative distribution: the fraction of rows that precede or tie with this row
dense_rank | | BIGINT | the rank of the row, without gaps after ties
first_value, last_value | value | same as the argument | the value in the first or last row of the window frame
lag, lead | value [, n [, default]] | same as the value | the value n rows (by default 1) before or after this row
nth_value | value, n | same as the value | the value in the n-th row of the window frame
ntile | n | BIGINT | divides the rows into n groups of nearly equal size and returns this row's group number
percent_rank | | DOUBLE | the relative rank, from 0 to 1
rank | | BIGINT | the rank of the row, with gaps after ties
row_number | | BIGINT | the number of the row, from 1
";

pub const TABLE_FUNCTIONS: &str = "
generate_series | first, last [, step] | BIGINT, or the type of the arguments | a series of numbers or timestamps, including both ends
generate_subscripts | array, dimension [, reverse] | INTEGER | the valid subscripts of the dimension
json_array_elements, json_array_elements_text | json | JSON; TEXT | the elements of a JSON array, in the column `value`
json_each, json_each_text | json | `key` and `value` | the members of a JSON object; in a select list, `(json_each(j)).*` or one column
json_object_keys | json | TEXT | the keys of a JSON object
json_populate_record, json_populate_recordset | `NULL::table`, json | the columns of the table | an object, or each object of an array, as a row; only in FROM
json_to_record, json_to_recordset | json | the columns of the alias | an object, or each object of an array, as a row; only in FROM, with `AS r (a INT, ...)`
jsonb_path_query | jsonb, path [, vars [, silent]] | JSONB | the items that a [JSON path](types.md#json-paths) selects
regexp_split_to_table | text, pattern [, flags] | TEXT | like `regexp_split_to_array`, with one row for each part
string_to_table | text, separator [, null] | TEXT | like `string_to_array`, with one row for each part
unnest | array; in FROM, several arrays | element | one row for each element
_pg_expandarray | array | record | each element as the field `x`, and its position from 1 as `n`; also in `information_schema`
pg_partition_ancestors | table | OID | no rows, since tables have no partitions
";
