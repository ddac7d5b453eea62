//! Functions of a row's values. Columns: names, arguments, result, what it gives.

pub const NUMBERS: &str = "
abs | number | as the argument | the number without its sign
ceil, ceiling | number | as the argument; DOUBLE of an integer | the next whole number above
div | number, number | as the arguments | the quotient without its fraction
exp | number | DOUBLE | e to this power
factorial | integer | BIGINT | the product of 1 to n
floor | number | as the argument; DOUBLE of an integer | the next whole number below
gcd | integer, integer | BIGINT | the greatest common divisor
greatest | value, ... | as the arguments | the largest that is not NULL
isnan | number | BOOLEAN | whether it is no number
iszero | number | BOOLEAN | whether it is 0
lcm | integer, integer | BIGINT | the least common multiple
least | value, ... | as the arguments | the smallest that is not NULL
ln | number | DOUBLE | the natural logarithm
log | [base,] number | DOUBLE | the logarithm; to base 10 without another
log10 | number | DOUBLE | the logarithm to base 10
log2 | number | DOUBLE | the logarithm to base 2
mod | number, number | as the arguments | the rest of a division, with the sign of the first
nanvl | number, number | as the arguments | the first, or the second where that is no number
pi | | DOUBLE | 3.14159...
power, pow | number, number | DOUBLE | the first to the power of the second
random, rand | | DOUBLE | a new number from 0 to below 1 for each row
round | number [, digits] | as the argument; DOUBLE of an integer | to so many digits after the point; decimals from .5 away from zero
sign, signum | number | as the argument | -1, 0 or 1
sqrt | number | DOUBLE | the square root
cbrt | number | DOUBLE | the cube root
trunc | number [, digits] | as the argument; DOUBLE of an integer | cut after so many digits
sin, cos, tan, cot | angle | DOUBLE | of an angle in radians
asin, acos, atan | number | DOUBLE | the angle in radians
sinh, cosh, tanh | number | DOUBLE | the hyperbolic functions
asinh, acosh, atanh | number | DOUBLE | their inverses
atan2 | y, x | DOUBLE | the angle of the point (x, y) in radians
degrees | angle | DOUBLE | radians as degrees
radians | angle | DOUBLE | degrees as radians
";

pub const TEXTS: &str = "
ascii | text | INTEGER | the code of the first character
bit_length | text | INTEGER | its bits in UTF-8
btrim | text [, characters] | TEXT | without these characters (spaces) at both ends
char_length, character_length, length | text | INTEGER | how many characters it has
chr | integer | TEXT | the character of this code
concat | value, ... | TEXT | all behind one another; NULLs are left out
concat_ws | separator, value, ... | TEXT | the same with a separator between them
contains | text, part | BOOLEAN | whether the part is in it
ends_with | text, end | BOOLEAN | whether it ends so
find_in_set | text, list | INTEGER | its place in a text like 'a,b,c'; 0 if it has none
format | template, value, ... | TEXT | values in the places of `%s`, names of `%I`, literals of `%L`
initcap | text | TEXT | each word with a capital first letter
left | text, n | TEXT | the first n characters; without the last n for a negative n
levenshtein | text, text | INTEGER | how many letters to add, drop or change to make one the other
lower | text | TEXT | in small letters
lpad, rpad | text, length [, fill] | TEXT | filled up to this length at its left or right, or cut to it
ltrim, rtrim | text [, characters] | TEXT | without these characters (spaces) at one end
octet_length | text or bytes | INTEGER | how many bytes it has
overlay | text PLACING part FROM start [FOR length] | TEXT | with a part replaced
position | part IN text | INTEGER | where the part begins; 0 if it is not there
strpos, instr | text, part | INTEGER | the same in another order
quote_ident | text | TEXT | as a name in SQL, in quotes where it needs them
quote_literal | value | TEXT | as a literal in SQL
quote_nullable | value | TEXT | the same, and NULL for NULL
regexp_count | text, pattern [, start [, flags]] | INTEGER | how often a regular expression is found
regexp_instr | text, pattern [, start [, n [, flags [, group]]]] | INTEGER | where it is found; 0 if nowhere
regexp_like | text, pattern [, flags] | BOOLEAN | whether it is found
regexp_match | text, pattern [, flags] | TEXT[] | its groups where it is first found, or what it found when it has none
regexp_matches | text, pattern [, flags] | TEXT[] | the same in SELECT, with flag `g` a row for each match
regexp_replace | text, pattern, replacement [, flags] | TEXT | with the first match replaced, with flag `g` all; `\\1` is a group
regexp_split_to_array | text, pattern [, flags] | TEXT[] | the parts between matches
repeat | text, n | TEXT | n times behind itself
replace | text, part, replacement | TEXT | with every such part replaced
reverse | text | TEXT | read from its end
right | text, n | TEXT | the last n characters; without the first n for a negative n
split_part | text, separator, n | TEXT | the n-th part, from the end for a negative n
starts_with | text, start | BOOLEAN | whether it begins so
string_to_array, string_to_list | text, separator [, null] | TEXT[] | the parts between separators
substr | text, start [, length] | TEXT | a part, counted from 1
substring | text FROM start [FOR length], or FROM pattern | TEXT | a part; of a regular expression what it finds, or its first group
substr_index, substring_index | text, separator, n | TEXT | all before the n-th separator, from the end for a negative n
to_hex | integer | TEXT | as a hexadecimal number
translate | text, from, to | TEXT | each character of `from` as the one at its place in `to`
trim | [LEADING, TRAILING or BOTH] [characters] FROM text | TEXT | without these characters (spaces) at its ends
upper | text | TEXT | in capitals
";

pub const BYTES: &str = "
convert_from | bytes, 'UTF8' | TEXT | the text that bytes are
convert_to | text, 'UTF8' | VARBINARY | the bytes of a text
decode | text, format | VARBINARY | from 'hex', 'base64' or 'escape'
digest | value, algorithm | VARBINARY | a hash by 'md5', 'sha224' to 'sha512', 'blake2s', 'blake2b' or 'blake3'
encode | bytes, format | TEXT | as 'hex', 'base64' or 'escape'
gen_random_uuid, uuid | | UUID | a new UUID of version 4 for each row
md5 | value | TEXT | the hash in hexadecimal digits
sha224, sha256, sha384, sha512 | value | VARBINARY | the hash
";

pub const TIMES: &str = "
age | [timestamp,] timestamp | INTERVAL | from the second to the first in years, months and days; from the only one to today
current_date, today | | DATE | the day of the statement
current_time, localtime | | TIME | the time of the statement
current_timestamp, now, statement_timestamp, transaction_timestamp | | TIMESTAMPTZ | the moment of the statement
localtimestamp | | TIMESTAMP | the same without a zone, by UTC
date_bin | interval, timestamp [, origin] | TIMESTAMP | the begin of its interval, counted from the origin
date_part, datepart | field, value | INTEGER or DECIMAL | a field, such as 'year', as `EXTRACT(year FROM value)` gives it
date_trunc, datetrunc | unit, timestamp | as the argument | cut to a unit, such as 'month'
date_format | timestamp, pattern | TEXT | by a pattern of strftime, such as '%Y-%m-%d'
from_unixtime | seconds [, zone] | TIMESTAMP | the moment so many seconds after 1970 began
justify_days | interval | INTERVAL | 30 days as a month
justify_hours | interval | INTERVAL | 24 hours as a day
justify_interval | interval | INTERVAL | both, with one sign
make_date | year, month, day | DATE | the day
make_interval | years, months, weeks, days, hours, minutes, seconds | INTERVAL | of as many of them as are given
make_time | hour, minute, second | TIME | the time
make_timestamp | year, month, day, hour, minute, second | TIMESTAMP | the time on this day
timezone | zone, timestamp | TIMESTAMP or TIMESTAMPTZ | `timestamp AT TIME ZONE zone`
to_char | value, template | TEXT | a time, an interval or a number by a template: see below
to_date | text [, template] | DATE | the day that a text means
to_local_time | timestamptz | TIMESTAMP | without its zone
to_number | text, template | DECIMAL | the number that a text means
to_time | text [, pattern, ...] | TIME | the time that a text means, by patterns of strftime
to_timestamp | seconds, or text [, template] | TIMESTAMPTZ; of a text alone TIMESTAMP | the moment so many seconds after 1970 began, or that a text means
to_timestamp_seconds, to_timestamp_millis, to_timestamp_micros, to_timestamp_nanos | number or text [, pattern, ...] | TIMESTAMP | the same, with numbers in this unit
to_unixtime | timestamp or text [, pattern, ...] | BIGINT | seconds since 1970 began
";

pub const ARRAYS: &str = "
array_add, array_subtract | array, array | array | the sum or difference of numbers in the same places
array_any_value | array | element | the first that is not NULL
array_append, array_push_back | array, element | array | with one more at its end
array_avg | array | DOUBLE | the average of its numbers
array_compact | array | array | without NULLs
array_concat, array_cat | array, ... | array | all behind one another
array_dims | array | BIGINT[] | its length in each dimension
array_distance | array, array | DOUBLE | the distance of two points
array_distinct | array | array | each value once
array_element, array_extract | array, n | element | the n-th, counted from 1, or from the end for a negative n
array_except | array, array | array | what the second does not have
array_has, array_contains | array, element | BOOLEAN | whether it has the element
array_has_all | array, array | BOOLEAN | whether it has all of the second
array_has_any, arrays_overlap | array, array | BOOLEAN | whether both have an element
array_intersect | array, array | array | what both have
array_length | array [, dimension] | BIGINT | how long it is
array_lower, array_upper | array, dimension | BIGINT | its first and last place
array_max, array_min | array | element | the largest or smallest
array_ndims | array | BIGINT | how many dimensions it has
array_normalize | array | DOUBLE[] | the vector of length 1 in its direction
array_pop_back, array_pop_front | array | array | without its last or first element
array_position, array_indexof | array, element [, start] | BIGINT | where it first has the element
array_positions | array, element | BIGINT[] | all such places
array_prepend, array_push_front | element, array | array | with one more at its begin
array_product, array_sum | array | number | of all its numbers
array_remove, array_remove_all | array, element | array | without all such elements
array_remove_n | array, element, n | array | without the first n of them
array_replace, array_replace_all | array, from, to | array | with all such elements replaced
array_replace_n | array, from, to, n | array | with the first n of them replaced
array_reverse | array | array | from its end to its begin
array_scale | array, number | DOUBLE[] | each number times another
array_slice | array, first, last [, step] | array | a part, as `array[first:last]`
array_sort | array [, 'ASC' or 'DESC' [, 'NULLS FIRST' or 'NULLS LAST']] | array | in order
array_to_string, array_join | array, separator [, null] | TEXT | its elements as one text
array_union | array, array | array | each value of both once
arrays_zip, list_zip | array, ... | array | the elements at the same places together
cardinality | array | BIGINT | how many elements it has, inner ones too
cosine_distance | array, array | DOUBLE | 1 less the cosine between two vectors
empty, array_empty | array | BOOLEAN | whether it has no element
flatten | array | array | arrays inside an array as one
inner_product, dot_product | array, array | DOUBLE | the inner product of two vectors
make_array, make_list | value, ... | array | as `ARRAY[value, ...]`
";

pub const JSON: &str = "
json_array_length | json | INTEGER | how many items an array has
json_build_array | value, ... | JSON | an array of the values
json_build_object | name, value, ... | JSON | an object of the names and values
json_extract_path | json, name or place, ... | JSON | the part at the end of a path
json_extract_path_text | json, name or place, ... | TEXT | the same as text
json_typeof | json | TEXT | object, array, string, number, boolean or null
msgpack_to_json | bytes | JSON | a MessagePack value as JSON; NULL for bytes that are none
to_json | value | JSON | the value in JSON
";

pub const RECORDS: &str = "
get_field | record or map, name | as the field | the field or the value of this name, as `record['name']`
map, make_map | keys, values; for `make_map` key, value, ... | map, shown as TEXT | a map of two arrays, or of pairs
map_entries | map | array | its keys and values as records
map_extract, element_at | map, key | array | the value of the key, as the only element
map_keys, map_values | map | array | all keys, or all values
named_struct | name, value, ... | record, shown as TEXT | a record with fields of these names
struct | value, ... | record, shown as TEXT | a record with the fields `c0`, `c1` and so on
";

pub const OTHERS: &str = "
arrow_field, arrow_metadata | value | record; map | how the query engine describes the value
arrow_typeof | value | TEXT | the query engine's name for its type, such as `Int64`
coalesce | value, ... | as the arguments | the first that is not NULL
grouping | key, ... | INTEGER | with GROUPING SETS, which keys a row is not grouped by, as bits
ifnull, nvl | value, other | as the arguments | the first, or the other where that is NULL
nextval | 'sequence' | BIGINT | the sequence's next number: see [Definitions](sql.md#definitions)
nullif | value, other | as the first | NULL where both are equal
nvl2 | value, other, third | as the others | the second, or the third where the first is NULL
row | value, ... | row | a row to compare with another
current_schema | | TEXT | the schema, `public`
version | | TEXT | what runs there
";
