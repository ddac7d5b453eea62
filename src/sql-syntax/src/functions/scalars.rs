//! Scalar functions. Columns: names, arguments, result type, description.

pub const NUMERIC_FUNCTIONS: &str = "
abs | number | same as the argument | the absolute value
ceil, ceiling | number | same as the argument; DOUBLE for an integer | rounds up to an integer
div | number, number | same as the arguments | the quotient, truncated to an integer
exp | number | DOUBLE | e raised to this power
factorial | integer | BIGINT | the product of the integers from 1 to n
floor | number | same as the argument; DOUBLE for an integer | rounds down to an integer
gcd | integer, integer | BIGINT | the greatest common divisor
greatest | value, ... | same as the arguments | the largest argument; NULLs are ignored
isnan | number | BOOLEAN | whether the argument is NaN
iszero | number | BOOLEAN | whether the argument is 0
lcm | integer, integer | BIGINT | the least common multiple
least | value, ... | same as the arguments | the smallest argument; NULLs are ignored
ln | number | DOUBLE | the natural logarithm
log | [base,] number | DOUBLE | the logarithm; the default base is 10
log10 | number | DOUBLE | the logarithm to base 10
log2 | number | DOUBLE | the logarithm to base 2
mod | number, number | same as the arguments | the remainder, with the sign of the first argument
nanvl | number, number | same as the arguments | the first argument, or the second if the first is NaN
pi | | DOUBLE | 3.14159...
power, pow | number, number | DOUBLE | the first argument raised to the power of the second
random, rand | | DOUBLE | a random number, at least 0 and less than 1, for each row
round | number [, digits] | same as the argument; DOUBLE for an integer | rounds to this many fractional digits; decimals round half away from zero
sign, signum | number | same as the argument | the sign: -1, 0 or 1
sqrt | number | DOUBLE | the square root
cbrt | number | DOUBLE | the cube root
trunc | number [, digits] | same as the argument; DOUBLE for an integer | truncates to this many fractional digits
width_bucket | number, low, high, count; or value, array | INTEGER | the bucket of a histogram, of equal widths or by sorted lower bounds; not in constraints, defaults and indexes
sin, cos, tan, cot | angle | DOUBLE | the trigonometric functions of an angle in radians
asin, acos, atan | number | DOUBLE | the inverse trigonometric functions, in radians
sinh, cosh, tanh | number | DOUBLE | the hyperbolic functions
asinh, acosh, atanh | number | DOUBLE | the inverse hyperbolic functions
atan2 | y, x | DOUBLE | the angle of the point (x, y) in radians
degrees | angle | DOUBLE | converts radians to degrees
radians | angle | DOUBLE | converts degrees to radians
";

pub const TEXT_FUNCTIONS: &str = "
ascii | text | INTEGER | the code of the first character
bit_length | text | INTEGER | the number of bits in UTF-8
btrim | text [, characters] | TEXT | removes these characters (by default spaces) from both ends
char_length, character_length, length | text | INTEGER | the number of characters
chr | integer | TEXT | the character with this code
concat | value, ... | TEXT | concatenates its arguments; NULLs are ignored
concat_ws | separator, value, ... | TEXT | concatenates the values with a separator; NULLs are ignored
contains | text, part | BOOLEAN | whether the string contains the substring
ends_with | text, end | BOOLEAN | whether the string ends with this suffix
find_in_set | text, list | INTEGER | the position of the string in a comma-separated list such as 'a,b,c'; 0 if it is absent
format | template, value, ... | TEXT | substitutes the values into the template: `%s` as a string, `%I` as an identifier, `%L` as a literal
initcap | text | TEXT | capitalizes the first letter of each word
left | text, n | TEXT | the first n characters; for a negative n, all but the last -n
levenshtein | text, text | INTEGER | the edit distance: the number of characters to insert, delete or replace
like_escape | pattern, escape | TEXT | converts a LIKE pattern with this escape character to one with a backslash
lower | text | TEXT | converts to lower case
lpad, rpad | text, length [, fill] | TEXT | pads the string on the left or right to this length, or truncates it
ltrim, rtrim | text [, characters] | TEXT | removes these characters (by default spaces) from the left or right end
octet_length | text or bytes | INTEGER | the number of bytes
overlay | text PLACING part FROM start [FOR length] | TEXT | replaces a substring
parse_ident | text [, strict] | TEXT[] | the parts of a qualified name; unless strict is false, nothing may follow it
position | part IN text | INTEGER | the position of the substring; 0 if it is absent
strpos, instr | text, part | INTEGER | like `position`, with the arguments swapped
quote_ident | text | TEXT | the string as an SQL identifier, quoted if necessary
quote_literal | value | TEXT | the value as an SQL literal
quote_nullable | value | TEXT | like `quote_literal`, but returns the string `NULL` for NULL
regexp_count | text, pattern [, start [, flags]] | INTEGER | the number of matches of a regular expression
regexp_instr | text, pattern [, start [, n [, flags [, group]]]] | INTEGER | the position of a match; 0 if there is none
regexp_like | text, pattern [, flags] | BOOLEAN | whether the regular expression matches
regexp_match | text, pattern [, flags] | TEXT[] | the groups of the first match, or the whole match if the pattern has no groups
regexp_matches | text, pattern [, flags] | TEXT[] | like `regexp_match`, for the SELECT list; with flag `g`, one row per match
regexp_replace | text, pattern, replacement [, start [, n]] [, flags] | TEXT | replaces the first or the nth match, or all matches with flag `g`; `\\1` refers to a group
regexp_split_to_array | text, pattern [, flags] | TEXT[] | splits the string at the matches
regexp_substr | text, pattern [, start [, n [, flags [, group]]]] | TEXT | the text of a match; NULL if there is none
repeat | text, n | TEXT | repeats the string n times
replace | text, part, replacement | TEXT | replaces every occurrence of the substring
reverse | text | TEXT | reverses the characters
right | text, n | TEXT | the last n characters; for a negative n, all but the first -n
similar_to_escape | pattern [, escape] | TEXT | converts a pattern of SIMILAR TO to a regular expression
split_part | text, separator, n | TEXT | splits at the separator and returns the n-th field; a negative n counts from the end
starts_with | text, start | BOOLEAN | whether the string starts with this prefix
string_to_array, string_to_list | text, separator [, null] | TEXT[] | splits the string at the separator
substr | text, start [, length] | TEXT | a substring; positions start at 1
substring | text FROM start [FOR length], or FROM pattern | TEXT | a substring; with a regular expression, the match or its first group
substr_index, substring_index | text, separator, n | TEXT | everything before the n-th separator; for a negative n, everything after the n-th from the end
to_hex | integer | TEXT | the number in hexadecimal
translate | text, from, to | TEXT | replaces each character in `from` with the corresponding character in `to`
trim | [LEADING, TRAILING or BOTH] [characters] FROM text | TEXT | removes these characters (by default spaces) from one or both ends
upper | text | TEXT | converts to upper case
";

pub const BINARY_FUNCTIONS: &str = "
bit_count | bits or bytes | BIGINT | the number of bits that are set
convert_from | bytes, 'UTF8' | TEXT | decodes UTF-8 bytes to a string
convert_to | text, 'UTF8' | VARBINARY | encodes a string as UTF-8 bytes
decode | text, format | VARBINARY | decodes a string in the format 'hex', 'base64' or 'escape'
digest | value, algorithm | VARBINARY | the hash, computed with 'md5', 'sha224' to 'sha512', 'blake2s', 'blake2b' or 'blake3'
encode | bytes, format | TEXT | encodes bytes in the format 'hex', 'base64' or 'escape'
gen_random_uuid, uuid | | UUID | a random (version 4) UUID for each row
get_bit | bits or bytes, index | INTEGER | one bit, counted from 0: from the left in bits, from the lowest in bytes
get_byte | bytes, index | INTEGER | one byte, counted from 0; `substring`, `position` and `overlay` take bytes too
int8send, int4send, int2send | integer | VARBINARY | the integer in 8, 4 or 2 bytes, the highest first
uuid_send | UUID | VARBINARY | its 16 bytes
md5 | value | TEXT | the MD5 hash in hexadecimal
set_bit | bits or bytes, index, bit | same as the argument | sets the bit at this index to 0 or 1
set_byte | bytes, index, byte | VARBINARY | replaces the byte at this index
sha224, sha256, sha384, sha512 | value | VARBINARY | the SHA-2 hash
";

pub const TIME_FUNCTIONS: &str = "
age | [timestamp,] timestamp | INTERVAL | the first timestamp minus the second, in years, months and days; with one argument, today minus it
clock_timestamp | | TIMESTAMPTZ | the current time, for each row, on the instance that computes it
current_date, today | | DATE | the date at the start of the statement
current_time, localtime | | TIME | the time of day at the start of the statement
current_timestamp, now, statement_timestamp, transaction_timestamp | | TIMESTAMPTZ | the date and time at the start of the statement; for a PostgreSQL client, all but `statement_timestamp` return those of the transaction
localtimestamp | | TIMESTAMP | like `current_timestamp`, as a local time
date_bin | interval, timestamp [, origin] | TIMESTAMP | rounds the timestamp down to a multiple of the interval, counted from the origin
date_part, datepart | field, value | INTEGER or DECIMAL | extracts a field, such as 'year', like `EXTRACT(year FROM value)`
date_trunc, datetrunc | unit, timestamp [, zone] | same as the argument | truncates to a unit, such as 'month'
date_format | timestamp, pattern | TEXT | formats with a strftime pattern, such as '%Y-%m-%d'
from_unixtime | seconds [, zone] | TIMESTAMP | converts seconds since the Unix epoch to a timestamp
justify_days | interval | INTERVAL | converts each 30 days to a month
justify_hours | interval | INTERVAL | converts each 24 hours to a day
justify_interval | interval | INTERVAL | applies `justify_days` and `justify_hours`, and gives all fields the same sign
make_date | year, month, day | DATE | builds a date
make_interval | years, months, weeks, days, hours, minutes, seconds | INTERVAL | builds an interval; omitted fields are 0
make_time | hour, minute, second | TIME | builds a time
make_timestamp | year, month, day, hour, minute, second | TIMESTAMP | builds a timestamp
make_timestamptz | year, month, day, hour, minute, second [, zone] | TIMESTAMPTZ | builds an instant; the default zone is the session's
overlaps | start, end, start, end | BOOLEAN | `(start, end) OVERLAPS (start, end)`: whether two periods share a moment; an end is excluded, and may be given as an interval
timezone | zone, timestamp | TIMESTAMP or TIMESTAMPTZ | the same as `timestamp AT TIME ZONE zone`
to_char | value, template | TEXT | formats a date, time, interval or number with a [template](#templates)
to_date | text [, template] | DATE | parses a date
to_local_time | timestamptz | TIMESTAMP | removes the time zone
to_number | text, template | DECIMAL | parses a number
to_time | text [, pattern, ...] | TIME | parses a time with strftime patterns
to_timestamp | seconds, or text [, template] | TIMESTAMPTZ; TIMESTAMP for a string without a template | converts seconds since the Unix epoch, or parses a timestamp
to_timestamp_seconds, to_timestamp_millis, to_timestamp_micros, to_timestamp_nanos | number or text [, pattern, ...] | TIMESTAMP | like `to_timestamp`, with numbers in the named unit
to_unixtime | timestamp or text [, pattern, ...] | BIGINT | the number of seconds since the Unix epoch
";

pub const ARRAY_FUNCTIONS: &str = "
array_add, array_subtract | array, array | array | the element-wise sum or difference
array_any_value | array | element | the first element that is not NULL
array_append, array_push_back | array, element | array | appends the element
array_avg | array | DOUBLE | the average of the elements
array_compact | array | array | removes NULL elements
array_concat, array_cat | array, ... | array | concatenates the arrays
array_dims | array | BIGINT[] | the length of each dimension
array_distance | array, array | DOUBLE | the Euclidean distance between two vectors
array_distinct | array | array | removes duplicate elements
array_element, array_extract | array, n | element | the n-th element, counted from 1, like `array[n]`; NULL if there is none
array_except | array, array | array | the elements of the first array that are not in the second
array_fill | element, ARRAY[length] | array | repeats the element; not in constraints, defaults and indexes
array_has, array_contains | array, element | BOOLEAN | whether the array contains the element
array_has_all | array, array | BOOLEAN | whether the first array contains all elements of the second
array_has_any, arrays_overlap | array, array | BOOLEAN | whether the arrays have an element in common
array_intersect | array, array | array | the elements that are in both arrays
array_length | array [, dimension] | BIGINT | the length of the array, or of the given dimension
array_lower, array_upper | array, dimension | BIGINT | the first or last index of the dimension
array_max, array_min | array | element | the largest or smallest element
array_ndims | array | BIGINT | the number of dimensions
array_normalize | array | DOUBLE[] | scales the vector to length 1
array_pop_back, array_pop_front | array | array | removes the last or first element
array_position, array_indexof | array, element [, start] | BIGINT | the index of the first occurrence of the element
array_positions | array, element | BIGINT[] | the indexes of all occurrences of the element
array_prepend, array_push_front | element, array | array | prepends the element
array_product, array_sum | array | number | the product or sum of the elements
array_remove, array_remove_all | array, element | array | removes all occurrences of the element
array_remove_n | array, element, n | array | removes the first n occurrences of the element
array_replace, array_replace_all | array, from, to | array | replaces all occurrences of `from` with `to`
array_replace_n | array, from, to, n | array | replaces the first n occurrences of `from` with `to`
array_reverse | array | array | reverses the elements
array_scale | array, number | DOUBLE[] | multiplies each element by the number
array_slice | array, first, last [, step] | array | a slice, like `array[first:last]`
array_sort | array [, 'ASC' or 'DESC' [, 'NULLS FIRST' or 'NULLS LAST']] | array | sorts the elements
array_to_string, array_join | array, separator [, null] | TEXT | joins the elements with a separator
array_union | array, array | array | the distinct elements of both arrays
arrays_zip, list_zip | array, ... | array | groups the elements that have the same index
cardinality | array | BIGINT | the total number of elements, including those of nested arrays
cosine_distance | array, array | DOUBLE | 1 minus the cosine of the angle between two vectors
empty, array_empty | array | BOOLEAN | whether the array is empty
flatten | array | array | flattens nested arrays into one
inner_product, dot_product | array, array | DOUBLE | the inner product of two vectors
make_array, make_list | value, ... | array | the same as `ARRAY[value, ...]`
";

pub const JSON_FUNCTIONS: &str = "
array_to_json | array [, TRUE or FALSE] | JSON | the same as `to_json`; with TRUE, each element is on its own line
json_array_length | json | INTEGER | the number of elements in a JSON array
json_build_array | value, ... | JSON | builds a JSON array from the values
json_build_object | name, value, ... | JSON | builds a JSON object from the names and values
json_extract_path | json, name or index, ... | JSON | the value at the path
json_extract_path_text | json, name or index, ... | TEXT | the value at the path, as a string
json_strip_nulls | json | JSON | the value without the members of objects that are null
json_typeof | json | TEXT | the type: object, array, string, number, boolean or null
jsonb_concat, jsonb_contains, jsonb_contained, jsonb_delete, jsonb_delete_path | jsonb, value | JSONB or BOOLEAN | the [operators](types.md#jsonb) that join values, `@>`, `<@`, `-` and `#-`
jsonb_exists | jsonb, name | BOOLEAN | the operator `?`: whether the value has this key or this string as an element
jsonb_exists_any, jsonb_exists_all | jsonb, array | BOOLEAN | the same for any or all of the names
jsonb_insert | jsonb, path, jsonb [, after] | JSONB | adds a new key or an element at the path
jsonb_path_exists | jsonb, path [, vars [, silent]] | BOOLEAN | whether a [JSON path](types.md#json-paths) selects an item
jsonb_path_match | jsonb, path [, vars [, silent]] | BOOLEAN | the value of a path that is a condition
jsonb_path_query_array, jsonb_path_query_first | jsonb, path [, vars [, silent]] | JSONB | the items of a path as an array; the first item
jsonb_pretty | jsonb | TEXT | the value with a line for each element and member
jsonb_set | jsonb, path, jsonb [, create] | JSONB | replaces the value at the path, or creates it
jsonb_set_lax | jsonb, path, jsonb [, create [, treatment]] | JSONB | like `jsonb_set`; for a NULL, the treatment is `use_json_null`, `delete_key`, `return_target` or `raise_exception`
msgpack_to_json | bytes | JSON | converts MessagePack to JSON; NULL if the bytes are not valid MessagePack
row_to_json | table [, TRUE or FALSE] | JSON | the whole row of a table or a subquery as an object; with TRUE, each member is on its own line
to_json | value | JSON | converts the value to JSON; `to_jsonb` converts it to JSONB
";

pub const TYPE_FUNCTIONS: &str = "
enum_first, enum_last | enum | same as the argument | the first or last label of the argument's type
enum_range | enum [, enum] | array | all labels of the argument's type in their order, or those between two; NULL leaves an end open
family | inet | INTEGER | 4 for IPv4, and 6 for IPv6
host | inet | TEXT | the address without the length of the prefix
masklen | inet | INTEGER | the length of the prefix
";

pub const RECORD_FUNCTIONS: &str = "
get_field | record or map, name | same as the field | the field or map value with this name, like `record['name']`
map, make_map | keys, values; for `make_map` key, value, ... | map, shown as TEXT | builds a map from two arrays, or from key-value pairs
map_entries | map | array | the keys and values as an array of records
map_extract, element_at | map, key | array | the value for the key, as an array of one element
map_keys, map_values | map | array | all keys, or all values
named_struct | name, value, ... | record, shown as TEXT | builds a record with named fields
struct | value, ... | record, shown as TEXT | builds a record with the fields `c0`, `c1` and so on
";

pub const OTHER_FUNCTIONS: &str = "
arrow_field, arrow_metadata | value | record; map | the value's Arrow field or its metadata
arrow_typeof | value | TEXT | the name of the value's Arrow type, such as `Int64`
coalesce | value, ... | same as the arguments | the first argument that is not NULL
grouping | key, ... | INTEGER | with GROUPING SETS, a bit mask of the keys that the row is not grouped by
ifnull, nvl | value, other | same as the arguments | the first argument, or the second if the first is NULL
nextval | sequence | BIGINT | the next value of the [sequence](ddl.md#identity-columns-and-sequences)
setval | sequence, value [, is called] | BIGINT | sets the last value of the sequence, or with `false` its next one; returns the value
currval, lastval | sequence; none | BIGINT | the value that a PostgreSQL session has last taken from the sequence; from any sequence
nullif | value, other | same as the first argument | NULL if the arguments are equal, otherwise the first
num_nulls, num_nonnulls | value, ... | INTEGER | the number of arguments that are NULL; that are not NULL
nvl2 | value, other, third | same as the last two arguments | the second argument, or the third if the first is NULL
row | value, ... | row | builds a row value for comparisons
current_schema | | TEXT | the current schema, normally `public`
version | | TEXT | the server's version string
";
