//! `docs/functions.md`: `make functions` writes it, and the tests see that it is up to date and complete.

use super::{GROUPS, is_listed, names, names_of};
use crate::engine::{function_names, runtime};
use crate::testing::Session;
use model::Code;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Functions that plans are made of and that no user calls: with arguments of their own, or of types that no column has.
const INSIDE: &str = "
all_matches array_agg_over as_written bytes_of_text concatenate convert_to_array date_add_days date_at_time
date_by_template date_days_between decimal_divide file_row_index first_match float_add float_divide float_multiply
float_subtract input_file_name integer_add integer_multiply integer_subtract interval_divide interval_length
interval_multiply json_joined json_member json_object_of json_part json_part_text json_value like_pattern
moment_by_template most_frequent one_way only_row read_interval series_as_array similar_pattern sorted_list
sorted_text string_agg_over substring_by_pattern time_add_interval time_between timestamp_between trim_padding
union_extract union_tag value_at_fraction with_metadata argument as_numeric with_arguments
";

const HEAD: &str = "# SQL functions

All functions of [SQL statements](sql.md), made by `make functions` from the code. Arguments in brackets may be left out. A
function of a NULL is NULL where nothing else is said. Names in one line are the same function or ones that differ as they say;
those that begin with `array_` go by `list_` too, and those with `json_` by `jsonb_`. Operators, CAST, CASE and EXTRACT are no functions: see [sql.md](sql.md).
";

const TEMPLATES: &str = r#"
## Templates
`to_char`, `to_date`, `to_timestamp` and `to_number` take PostgreSQL's templates:

    to_char(TIMESTAMP '2024-02-03 13:05:06', 'FMDay, DDth Month YYYY, HH12:MI am')       Saturday, 03rd February 2024, 01:05 pm
    to_date('03.02.2024', 'DD.MM.YYYY')                                                 2024-02-03
    to_char(1234.5, 'FM9,999.00')                                                       1,234.50

Patterns are in capitals or in small letters, and names come out so (`MONTH`, `Month`, `month`). Text in double quotes stands for itself, and so does
what is no pattern.

| of a time | |
|---|---|
| `YYYY` `YYY` `YY` `Y` `Y,YYY` `CC` | year, its last digits, with a comma; century |
| `MM` `Month` `Mon` `RM` `Q` | month as a number, a name, a short name, a Roman number; quarter |
| `DD` `DDD` `D` `Day` `Dy` `J` | day of the month, of the year, of the week from Sunday as 1, its name; days since 4714 BC |
| `WW` `W` | week of the year and of the month, from their first days |
| `IYYY` `IYY` `IY` `I` `IW` `IDDD` `ID` | year, week and day by ISO, where weeks begin on Monday |
| `HH24` `HH12` `HH` `AM` `PM` `A.M.` `P.M.` | hour; half of the day |
| `MI` `SS` `SSSSS` `MS` `US` `FF1` to `FF6` | minute, second, second of the day, fractions |
| `TZ` `TZH` `TZM` `OF` | zone and its offset: UTC; `TZH` and `TZM` are read, too |
| `AD` `BC` `A.D.` `B.C.` | era |
| `FM` before, `TH` or `th` behind a pattern | without spaces and zeros that fill; as an ordinal |
| `FX` at the begin | for reading: spaces and separators have to be as in the template |

An interval has no names, weeks of ISO, eras and zones. Reading takes spaces and separators as they come, and nothing for what is missing; years go from 1 to 9999.

| of a number | |
|---|---|
| `9` `0` | a digit; with `0` also where a number has none |
| `.` `D` `,` `G` | the point; a comma between thousands |
| `S` `MI` `PL` `SG` `PR` | the sign at its place, a minus, a plus, either, `<1>` for -1 |
| `V` `TH` `th` `RN` `rn` `EEEE` | moves the point by the digits behind it; ordinal; Roman; with an exponent |
| `FM` | without spaces and zeros that fill |

What does not fit is shown as `#`. `to_number` has as many digits behind the point as its template.
"#;

fn page() -> String {
    let group = |(title, lines): &(&str, &'static str)| {
        let rows = lines.lines().filter(|line| !line.is_empty()).map(|line| {
            let names: Vec<String> = names_of(line).split(", ").map(|name| format!("`{name}`")).collect();
            let rest = line.split_once(" |").map_or("", |(_, rest)| rest);
            format!("| {} |{rest} |\n", names.join(", "))
        });
        format!("\n## {title}\n| function | arguments | result | |\n|---|---|---|---|\n{}", rows.collect::<String>())
    };
    HEAD.to_owned() + &GROUPS.iter().map(group).collect::<String>() + TEMPLATES
}

#[test]
fn the_page_is_up_to_date() {
    let path =
        PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this")).join("../../docs/functions.md");
    if std::env::var_os("WRITE_FUNCTIONS").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == page(), "run `make functions`");
}

#[test]
fn lines_have_four_parts_and_names_come_once() {
    for line in GROUPS.iter().flat_map(|(_, lines)| lines.lines()).filter(|line| !line.is_empty()) {
        assert_eq!(line.matches('|').count(), 3, "{line}");
    }
    let mut seen = BTreeSet::new();
    names().for_each(|name| assert!(seen.insert(name), "{name} is listed twice"));
}

/// What the engine knows is listed or part of it, and nothing else is said to be.
#[test]
fn every_function_is_listed_or_inside() {
    let inside: BTreeSet<String> = INSIDE.split_whitespace().map(str::to_owned).collect();
    let hidden: BTreeSet<String> = function_names().into_iter().flatten().filter(|name| !is_listed(name)).collect();
    assert_eq!(hidden, inside);
}

#[test]
fn every_listed_function_answers() {
    let run = async {
        let (session, mut missing) = (Session::new(1, false), Vec::new());
        for name in names() {
            let mut is_missing = true;
            for call in
                ["(1, 2)", "('x')", "(1) OVER ()", "() WITHIN GROUP (ORDER BY 1)", "(1) WITHIN GROUP (ORDER BY 1)"]
            {
                let call = format!("SELECT {name}{call}");
                is_missing &= session.run(0, &call).await.is_err_and(|error| error.code == Code::NoSuchFunction);
            }
            missing.extend(is_missing.then_some(name));
        }
        missing
    };
    let runtime = runtime(1).unwrap();
    assert_eq!(runtime.block_on(runtime.spawn(run)).unwrap(), Vec::<&str>::new());
}
