//! Each scalar function and operator gives the same value or error in a query, a CHECK constraint and a procedure that
//! writes, on generated arguments. DataFusion runs the query.

use model::msgpack::Reader;
use model::{Code, ExecutorChoice, Result, Value};
use sql::engine::runtime;
use sql::result::StatementResult;
use sql::testing::Session;

/// The name, the type and the values of each argument.
const ARGUMENTS: [(&str, &str, &[&str]); 16] = [
    ("s", "SMALLINT", &["0", "3", "-32768"]),
    ("i", "INT", &["0", "1", "2", "-3", "7", "12"]),
    ("b", "BIGINT", &["5", "-1", "9223372036854775807", "-9223372036854775808"]),
    ("n", "DECIMAL(10,2)", &["0", "2.5", "-1.25", "99999999.99"]),
    ("r", "REAL", &["0.1", "-2.5", "3e38"]),
    ("f", "DOUBLE PRECISION", &["0", "0.5", "-2.5", "1e308", "NaN", "Infinity"]),
    ("t", "TEXT", &["", "a,b,c", " Ab c ", "12", "Ёж", "2020-02-03"]),
    ("v", "VARCHAR(8)", &["a", ",", "%b_", "ёЖ"]),
    ("c", "CHAR(4)", &["a", "12", "abcd"]),
    ("l", "BOOLEAN", &["true", "false"]),
    ("d", "DATE", &["2020-02-29", "1999-12-31", "0001-01-01"]),
    ("m", "TIME", &["00:00:00", "23:59:59.5"]),
    ("ts", "TIMESTAMP", &["2020-02-29 12:34:56.789", "1969-12-31 23:59:59"]),
    ("tz", "TIMESTAMPTZ", &["2021-03-28 01:30:00+00", "2000-01-01 00:00:00+03"]),
    ("j", "JSON", &["[1, 2]", "{\"a\": {\"b\": 1}}", "null"]),
    ("u", "UUID", &["64d22e4d-ac92-4a23-899a-e59f34af5479", "00000000-0000-0000-0000-000000000000"]),
];
const ROW_COUNT: usize = 5;

/// The argument lists that are tried for each function, separated by semicolons.
const LISTS: &str = "; i; b; n; f; t; c; l; d; ts; tz; j; u; convert_to(t, 'UTF8'); ts - tz; ARRAY[i, s]; i, s; b, i; \
    n, i; f, n; r, f; t, v; c, v; t, i; d, ts; t, 'UTF8'; t, 'hex'; t, 'md5'; convert_to(t, 'UTF8'), 'hex'; \
    convert_to(t, 'UTF8'), 'UTF8'; t, '[a-c]+'; 'month', ts; 'year', d; 'Europe/Berlin', tz; ts, 'YYYY-MM'; \
    t, '999'; j, 'a'; 'a', j; INTERVAL '1' DAY, ts; ARRAY[i, s], i; i, ARRAY[i, s]; ARRAY[f, r], ARRAY[n, i]; \
    ARRAY[t, v], v; i, i, s; t, v, v; t, i, i; t, i, v; t, v, i; t, '[a-c]', v; ARRAY[i, s], i, s; \
    ARRAY[i, s], i, s, i; i, i, i, s, s, f; map(ARRAY['a'], ARRAY[i]); \
    map(ARRAY['a'], ARRAY[i]), 'a'; named_struct('a', i), 'a'; d, ts, tz, ts";
/// The number of accepted argument lists that are compared for each function.
const LISTS_PER_FUNCTION: usize = 3;

const OPERATORS: &str = "s + s; i - b; b * i; b / i; i % s; -b; n * 19 / 100; n / i; n % i; coalesce(i, n) / 2; f * f; \
    r + r; f / i; r = 0.1; f > n; f = f; i & s; i << s; 2 ^ i; t || i; c || v; f || t; c = t; c = 'a '; c < v; \
    u = '64D22E4D-AC92-4A23-899A-E59F34AF5479'; t LIKE v; t ILIKE v; c LIKE 'a%'; t LIKE v ESCAPE '!'; t ~ '^a.b'; \
    t !~* 'ё'; t SIMILAR TO '(a|1)%'; l IS TRUE; l IS NOT FALSE; l IS UNKNOWN; NOT l OR i > 0; i <> 0 AND 10 / i > 2; \
    i IN (1, s, NULL); c IN ('a', '12'); i BETWEEN s AND n; i = ANY (ARRAY[1, s]); (i, t) < (s, v); \
    CASE WHEN i = 0 THEN n ELSE 1 / i END; CASE t WHEN '12' THEN d END; coalesce(c, t); d + i; d - d; d >= ts; \
    ts + INTERVAL '1' MONTH; tz - ts; m + INTERVAL '1' HOUR; tz AT TIME ZONE 'Asia/Tokyo'; EXTRACT(dow FROM d); \
    j -> 'a'; j ->> 0; (ARRAY[i, s])[i]; position(v IN t); substring(t FROM i FOR 2); substring(t FROM '[a-z]+'); \
    overlay(t PLACING v FROM 2); trim(LEADING 'a' FROM t); - -i; t = 'it''''s'; CAST(t AS INT); CAST(f AS INT); \
    CAST(n AS SMALLINT); CAST(t AS DATE); CAST(t AS VARCHAR(2)); CAST(t AS CHAR(3)); CAST(f AS DECIMAL(5,1)); \
    CAST(i AS BOOLEAN); CAST(tz AS DATE); CAST(ts AS TIME); CAST(t AS JSON); CAST(t AS UUID); \
    j::jsonb ? 'a'; j::jsonb || '[1]'; j::jsonb = '[1.0,2]'; j::jsonb @> '[1]'; j::jsonb - 0; j::jsonb #- '{a,b}'";

/// A constraint must be deterministic, and needs one value, not a whole row. Two have a syntax of their own.
/// No argument here is an enum: test/sql/enums.slt has those functions in a constraint. Only queries can call
/// `array_fill` and `width_bucket`.
const NOT_COMPARED: &str = "age clock_timestamp current_date current_time current_timestamp gen_random_uuid grouping \
    localtime localtimestamp nextval now rand random regexp_matches statement_timestamp today transaction_timestamp \
    uuid version currval setval row_to_json enum_first enum_last enum_range overlay position \
    array_fill width_bucket";

/// The headings in docs/functions.md at which the functions of values, those of the server, and the aggregates begin.
const SECTIONS: [&str; 3] = ["## Numbers", "## Locks and sessions", "## Aggregates"];

/// The names of the functions in docs/functions.md between two headings.
fn function_names(from: &str, to: &str) -> Vec<&'static str> {
    let page = include_str!("../../../docs/functions.md");
    let [from, to] = [from, to].map(|heading| page.find(heading).expect("the page has this heading"));
    let names = page[from..to].lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`'));
    names.map(|(name, _)| name).filter(|name| !NOT_COMPARED.split_whitespace().any(|other| other == *name)).collect()
}

/// A linear congruential generator, so that each run has the same arguments.
struct Generator(u64);

impl Generator {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % count
    }

    /// A literal for each argument.
    fn row(&mut self) -> String {
        let literal = |(_, _, values): (&str, &str, &[&str])| match self.below(8) {
            0 => "NULL".to_owned(),
            _ => format!("'{}'", values[self.below(values.len())]),
        };
        ARGUMENTS.map(literal).join(", ")
    }
}

struct Comparison {
    session: Session,
    generator: Generator,
    /// The arguments' names with their types.
    declared: String,
    differences: Vec<String>,
    compared_count: usize,
}

impl Comparison {
    /// Runs a statement, and returns its first value, if it has one.
    async fn run(&self, text: &str, params: &[Value]) -> Result<Value> {
        match self.session.run_with(0, text, params, ExecutorChoice::DataFusion).await? {
            StatementResult::Rows(set) if set.count > 0 => {
                let mut reader = Reader::new(&set.rows);
                reader.array_len()?;
                reader.value()
            }
            _ => Ok(Value::Null),
        }
    }

    async fn execute(&self, text: &str) {
        self.run(text, &[]).await.unwrap_or_else(|error| panic!("{text}: {error}"));
    }

    async fn is_valid_in_query(&self, expr: &str) -> bool {
        self.run(&format!("SELECT CAST({expr} AS TEXT) FROM arguments WHERE id < 0"), &[]).await.is_ok()
    }

    async fn fails_in_query(&self, expr: &str, code: Code) -> bool {
        self.run(&format!("SELECT {expr} FROM arguments"), &[]).await.is_err_and(|error| error.code == code)
    }

    /// Errors: those of creating the constraint or the procedure.
    async fn compare(&mut self, expr: &str) -> Result<()> {
        let (value, declared) = (format!("CAST({expr} AS TEXT)"), &self.declared);
        self.execute("DROP TABLE IF EXISTS checked").await;
        let check = format!("CHECK ({value} IS NOT DISTINCT FROM expected)");
        self.run(&format!("CREATE TABLE checked ({declared}, expected TEXT, {check})"), &[]).await?;
        // The DELETE makes the body a script, which cannot leave an expression to DataFusion.
        let body =
            format!("BEGIN IF FALSE THEN DELETE FROM other WHERE id = 0; END IF; RETURN QUERY SELECT {value}; END");
        let head = format!("computed({declared}) RETURNS TABLE (result TEXT) LANGUAGE plpgsql");
        self.run(&format!("CREATE OR REPLACE PROCEDURE {head} AS $$ {body} $$"), &[]).await?;
        for _ in 0..ROW_COUNT {
            let row = self.generator.row();
            self.execute(&format!("INSERT INTO arguments VALUES (1, {row}) ON CONFLICT DO REPLACE")).await;
            let in_query = self.run(&format!("SELECT {value} FROM arguments"), &[]).await.map_err(|error| error.code);
            let expected = in_query.clone().unwrap_or(Value::Null);
            let insert = format!("INSERT INTO checked VALUES ({row}, $1)");
            let in_check = self.run(&insert, std::slice::from_ref(&expected)).await.map(|_| expected);
            let in_procedure = self.run(&format!("CALL computed({row})"), &[]).await;
            for (place, result) in [("CHECK", in_check), ("procedure", in_procedure)] {
                if result.clone().map_err(|error| error.code) != in_query || in_query == Err(Code::Internal) {
                    self.differences.push(format!("{expr} of ({row}): query {in_query:?}, {place} {result:?}"));
                }
            }
        }
        self.compared_count += 1;
        Ok(())
    }

    /// Compares calls of a function; returns whether any call was valid.
    async fn compare_function(&mut self, name: &str) -> bool {
        let mut lists: Vec<&str> = LISTS.split(';').collect();
        let mut compared = 0;
        while compared < LISTS_PER_FUNCTION && !lists.is_empty() {
            let call = format!("{name}({})", lists.swap_remove(self.generator.below(lists.len())).trim());
            if !self.is_valid_in_query(&call).await {
                continue;
            }
            match self.compare(&call).await {
                Ok(()) => compared += 1,
                Err(error) if error.message.ends_with("its regular expression is not a constant") => {}
                // A constraint reports an invalid literal when it is created, and a query when it has a row.
                Err(error) if error.code == Code::WrongType && self.fails_in_query(&call, error.code).await => {}
                Err(error) => self.differences.push(format!("{call}: {error}")),
            }
        }
        compared > 0
    }

    /// Checks that a constraint refuses a function of the server, whose value can differ between instances. Returns
    /// whether any call was valid in a query.
    async fn expect_refusal(&mut self, name: &str) -> bool {
        for list in LISTS.split(';') {
            let call = format!("{name}({})", list.trim());
            if self.is_valid_in_query(&call).await {
                let create = format!("CREATE TABLE refused ({}, CHECK ({call} IS NULL))", self.declared);
                let outcome = self.run(&create, &[]).await;
                if !outcome.as_ref().is_err_and(|error| error.code == Code::Unsupported) {
                    self.differences.push(format!("{call} in a constraint: {outcome:?}"));
                    self.execute("DROP TABLE IF EXISTS refused").await;
                }
                return true;
            }
        }
        false
    }
}

#[test]
fn functions_and_operators_mean_the_same_in_queries_constraints_and_procedures() {
    let run = async {
        let mut test = Comparison {
            session: Session::new(1, ExecutorChoice::DataFusion),
            generator: Generator(1),
            declared: ARGUMENTS.map(|(name, ty, _)| format!("{name} {ty}")).join(", "),
            differences: Vec::new(),
            compared_count: 0,
        };
        test.execute(&format!("CREATE TABLE arguments (id INT PRIMARY KEY, {})", test.declared)).await;
        test.execute("CREATE TABLE other (id INT PRIMARY KEY)").await;
        for expr in OPERATORS.split(';').map(str::trim) {
            if let Err(error) = test.compare(expr).await {
                test.differences.push(format!("{expr}: {error}"));
            }
        }
        let mut never_called = Vec::new();
        for name in function_names(SECTIONS[0], SECTIONS[1]) {
            never_called.extend((!test.compare_function(name).await).then_some(name));
        }
        // Some of these need a PostgreSQL client, and so are not valid in a query here either.
        for name in function_names(SECTIONS[1], SECTIONS[2]) {
            test.expect_refusal(name).await;
        }
        assert!(test.expect_refusal("clock_timestamp").await);
        println!("{} expressions were compared", test.compared_count);
        assert!(
            test.differences.is_empty(),
            "{} differences:\n{}",
            test.differences.len(),
            test.differences.join("\n")
        );
        assert!(never_called.is_empty(), "no argument list fits {never_called:?}");
    };
    // On a worker thread: planning needs a deeper stack than a test has.
    let runtime = runtime(1).expect("a thread");
    runtime.block_on(runtime.spawn(run)).expect("no panic");
}
