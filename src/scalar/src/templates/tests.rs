//! Tests of templates. The expected values are those of PostgreSQL 15.

use crate::templates::fields::parse;
use crate::templates::numbers::NumberTemplate;
use crate::templates::write_time::TimeParts;
use crate::templates::{read_time, write_number};
use model::Decimal;
use model::temporal::{format_timestamp, parse_timestamp};

#[test]
fn times_are_formatted_according_to_a_template() {
    let at = TimeParts::timestamp(parse_timestamp("2024-02-03 13:05:06.789").unwrap(), Some(zones::TimeZone::UTC));
    for (template, text) in [
        ("YYYY-MM-DD HH24:MI:SS.MS", "2024-02-03 13:05:06.789"),
        ("yyyy-mm-dd hh24:mi", "2024-02-03 13:05"),
        ("HH:MI am", "01:05 pm"),
        ("FMHH12 A.M.", "1 P.M."),
        ("D WW IW ID J dy month SSSS", "7 05 05 6 2460344 sat february  47106"),
        ("Day, DDth Month YYYY", "Saturday , 03rd February  2024"),
        ("FMDay, FMDDth Month YYYY", "Saturday, 3rd February  2024"),
        ("IYYY-IW-ID IDDD", "2024-05-6 034"),
        ("Y,YYY YYY YY Y CC Q W DDD", "2,024 024 24 4 21 1 1 034"),
        ("\"DD\" DD \\\"MM\\\"", "DD 03 \"02\""),
        ("RM FMRM MON Mon mon", "II   II FEB Feb feb"),
        ("FF1 FF3 US SSSSS", "7 789 789000 47106"),
        ("TZ tz TZH:TZM OF BC a.d.", "UTC utc +00:00 +00 AD a.d."),
        ("T Yyyy Mi", "T 4024 M4"),
    ] {
        assert_eq!(at.format(&parse(template)).unwrap(), text, "{template}");
    }
}

#[test]
fn intervals_are_formatted_but_reject_calendar_patterns() {
    let by = TimeParts::interval(15, 4, 97_506_789_000);
    for (template, text) in
        [("HH24:MI:SS", "27:05:06"), ("DD HH12:MI", "04 03:05"), ("Y MM DD", "1 03 04"), ("FMDD", "4"), ("MS", "789")]
    {
        assert_eq!(by.format(&parse(template)).unwrap(), text, "{template}");
    }
    for template in ["Day", "Mon", "AD", "IW", "TZ", "J", "D"] {
        assert!(by.format(&parse(template)).is_err(), "{template}");
    }
}

#[test]
fn times_are_parsed_according_to_a_template() {
    for (text, template, expected) in [
        ("03.02.2024", "DD.MM.YYYY", Some("2024-02-03 00:00:00")),
        ("2024-02-03 13:05:06.789", "YYYY-MM-DD HH24:MI:SS.MS", Some("2024-02-03 13:05:06.789")),
        ("20240203130506", "YYYYMMDDHH24MISS", Some("2024-02-03 13:05:06")),
        ("3 feb 24", "DD Mon YY", Some("2024-02-03 00:00:00")),
        ("February 3, 2024 01:05 pm", "Month DD, YYYY HH12:MI AM", Some("2024-02-03 13:05:00")),
        ("2024-W05-6", "IYYY-\"W\"IW-ID", Some("2024-02-03 00:00:00")),
        ("2024 034", "YYYY DDD", Some("2024-02-03 00:00:00")),
        ("2460344", "J", Some("2024-02-03 00:00:00")),
        ("2024-02-03 13:05 +02:30", "YYYY-MM-DD HH24:MI TZH:TZM", Some("2024-02-03 10:35:00")),
        ("2024/2/3", "YYYY-MM-DD", Some("2024-02-03 00:00:00")),
        ("  2024   02-03", "YYYY-MM-DD", Some("2024-02-03 00:00:00")),
        ("1,999 XII", "Y,YYY RM", Some("1999-12-01 00:00:00")),
        ("21 05", "CC YY", Some("2005-01-01 00:00:00")),
        ("2024-02-30", "YYYY-MM-DD", None),
        ("2024-13-01", "YYYY-MM-DD", None),
        ("24", "YYYY", Some("0024-01-01 00:00:00")),
        ("x", "YYYY", None),
        ("13:05 pm", "HH12:MI AM", None),
        ("2024 2025", "YYYY YYYY", None),
        ("2024 05", "YYYY IW", None),
        ("UTC", "TZ", None),
        ("2024-2-3", "FXYYYY-MM-DD", Some("2024-02-03 00:00:00")),
        ("7 Mar 2024", "FMDD Mon YYYY", Some("2024-03-07 00:00:00")),
        ("2024-01-01 25:00", "YYYY-MM-DD HH24:MI", None),
    ] {
        let read = read_time::read(text, &parse(template)).and_then(|found| found.timestamp());
        let shown = read.ok().map(|micros| format_timestamp(micros, false));
        assert_eq!(shown.as_deref(), expected, "{text} by {template}");
    }
}

fn number(text: &str) -> Decimal {
    text.parse().unwrap()
}

#[test]
fn numbers_are_formatted_according_to_a_template() {
    for (value, template, text) in [
        ("1234.5", "9,999.99", " 1,234.50"),
        ("1234.5", "FM9,999.00", "1,234.50"),
        ("12", "9,999,999", "        12"),
        ("12", "0,000", " 0,012"),
        ("-12", "999MI", " 12-"),
        ("-12", "S999", " -12"),
        ("12", "999S", " 12+"),
        ("-12", "999PR", " <12>"),
        ("12", "PL999", "+  12"),
        ("-12", "SG999", "- 12"),
        ("0.5", "9.99", "  .50"),
        ("-0.5", "FM9.99", "-.5"),
        ("0", "FM9.99", "0."),
        ("148.5", "FM999.990", "148.500"),
        ("1234", "99", " ##"),
        ("1.5", "99V99", "  150"),
        ("485", "RN", "        CDLXXXV"),
        ("485", "FMrn", "cdlxxxv"),
        ("1234.5", "9.99EEEE", " 1.23e+03"),
        ("0.00012", "9.9EEEE", " 1.2e-04"),
        ("3", "99th", "  3rd"),
        ("112", "FM999TH", "112TH"),
        ("2.5", "9", " 3"),
        ("-0.001", "9.9", "  .0"),
        ("99.99", "99.9", " ##.#"),
        ("7", "\"no. \"9", "no.  7"),
    ] {
        let (Decimal { unscaled, scale }, parsed) = (number(value), NumberTemplate::parse(template).unwrap());
        assert_eq!(
            write_number::format_decimal(&parsed, unscaled, scale.into()).unwrap(),
            text,
            "{value} by {template}"
        );
    }
}

#[test]
fn doubles_show_no_more_digits_than_they_have() {
    let shown =
        |value, template| write_number::format_float(&NumberTemplate::parse(template).unwrap(), value, 15).unwrap();
    assert_eq!(shown(0.1, "9.99999999999999999999"), "  .10000000000000");
    assert_eq!(shown(1234.5, "9.99EEEE"), " 1.23e+03");
    assert_eq!(shown(-2.5, "FM9"), "-2");
}

#[test]
fn invalid_number_templates_are_rejected() {
    for template in ["9.9.9", "9V9.9", "S9S", "SMI9", "9PR9", "9EEEE9", "FM9EEEE", &"9".repeat(2000)] {
        assert!(NumberTemplate::parse(template).is_err(), "{template}");
    }
}
