//! Generates `docs/functions.md` (`make functions`) and checks that it is up to date.

use super::{GROUPS, names, names_of};
use std::collections::BTreeSet;
use std::path::PathBuf;

const HEAD: &str = "# SQL functions

All functions available in [SQL statements](sql.md). `make functions` generates this page from the code. Arguments in brackets are optional. A
function returns NULL for a NULL argument unless noted otherwise. Names on one line are aliases or closely related functions.
`array_` functions can also be called as `list_`, and `json_` functions as `jsonb_`, which take and return JSONB. For operators, CAST, CASE and EXTRACT, see [sql.md](sql.md).
[Extensions](extensions.md) and [the PostgreSQL port](postgresql.md#expressions) add more functions.
";

const TEMPLATES: &str = r#"
## Templates
`to_char`, `to_date`, `to_timestamp` and `to_number` take PostgreSQL's templates:

    to_char(TIMESTAMP '2024-02-03 13:05:06', 'FMDay, DDth Month YYYY, HH12:MI am')       Saturday, 03rd February 2024, 01:05 pm
    to_date('03.02.2024', 'DD.MM.YYYY')                                                 2024-02-03
    to_char(1234.5, 'FM9,999.00')                                                       1,234.50

Patterns may be in upper or lower case, and names are printed in the same case (`MONTH`, `Month`, `month`). Text in double quotes is copied
literally, as is any text that is not a pattern.

| date and time pattern | meaning |
|---|---|
| `YYYY` `YYY` `YY` `Y` `Y,YYY` `CC` | year, its last digits, with a comma; century |
| `MM` `Month` `Mon` `RM` `Q` | month as a number, a name, a short name, a Roman number; quarter |
| `DD` `DDD` `D` `Day` `Dy` `J` | day of the month, of the year, of the week from Sunday as 1, its name; days since 4714 BC |
| `WW` `W` | week of the year and of the month, counted from the first day of each |
| `IYYY` `IYY` `IY` `I` `IW` `IDDD` `ID` | ISO year, week and day; ISO weeks begin on Monday |
| `HH24` `HH12` `HH` `AM` `PM` `A.M.` `P.M.` | hour; AM or PM |
| `MI` `SS` `SSSSS` `MS` `US` `FF1` to `FF6` | minute, second, second of the day, fractions |
| `TZ` `TZH` `TZM` `OF` | time zone and its offset, the session's in output; `TZH` and `TZM` are also accepted in input |
| `AD` `BC` `A.D.` `B.C.` | era |
| `FM` before, `TH` or `th` after a pattern | no padding with spaces or zeros; ordinal suffix |
| `FX` at the start | in input, spaces and separators must match the template exactly |

Patterns for names, ISO weeks, eras and time zones do not apply to intervals. In input, spaces and separators need not match the template, missing fields get default values, and years range from 1 to 9999.

| numeric pattern | meaning |
|---|---|
| `9` `0` | a digit; `0` also prints leading and trailing zeros |
| `.` `D` `,` `G` | decimal point; thousands separator |
| `S` `MI` `PL` `SG` `PR` | sign next to the number; minus; plus; plus or minus; `<1>` for -1 |
| `V` `TH` `th` `RN` `rn` `EEEE` | shifts the decimal point by the digits that follow; ordinal suffix; Roman numeral; scientific notation |
| `FM` | no padding with spaces or zeros |

A number that does not fit is printed with `#`. The result of `to_number` has as many fractional digits as its template.
"#;

fn page() -> String {
    let group = |(title, lines): &(&str, &'static str)| {
        let rows = lines.lines().filter(|line| !line.is_empty()).map(|line| {
            let names: Vec<String> = names_of(line).split(", ").map(|name| format!("`{name}`")).collect();
            let rest = line.split_once(" |").map_or("", |(_, rest)| rest);
            format!("| {} |{rest} |\n", names.join(", "))
        });
        format!(
            "\n## {title}\n| function | arguments | result | description |\n|---|---|---|---|\n{}",
            rows.collect::<String>()
        )
    };
    HEAD.to_owned() + &GROUPS.iter().map(group).collect::<String>() + TEMPLATES
}

#[test]
fn the_function_reference_page_is_up_to_date() {
    let path =
        PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this")).join("../../docs/functions.md");
    if std::env::var_os("WRITE_FUNCTIONS").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == page(), "run `make functions`");
}

#[test]
fn function_list_lines_have_four_columns_and_unique_names() {
    for line in GROUPS.iter().flat_map(|(_, lines)| lines.lines()).filter(|line| !line.is_empty()) {
        assert_eq!(line.matches('|').count(), 3, "{line}");
    }
    let mut seen = BTreeSet::new();
    names().for_each(|name| assert!(seen.insert(name), "{name} is listed twice"));
}
