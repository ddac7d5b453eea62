//! Parses the arguments of `picodata.sql`: the SQL text, its parameters, and the limits for this call.

use crate::host::session::Settings;
use model::msgpack::Reader;
use model::{Code, Error, ExecutorChoice, Result};
use std::time::Duration;

const OPTIONS: &str =
    "the options are: timeout, rows_max, memory_max_mb, executor, transaction, lock_timeout, idle_timeout, database";

const MIB: f64 = 1_048_576.0;

pub struct Arguments<'a> {
    pub text: &'a str,
    /// MessagePack of an array; empty when none was given.
    pub params: &'a [u8],
    /// The session's settings, changed by the options of the call.
    pub settings: Settings,
    pub database: Option<&'a str>,
}

impl<'a> Arguments<'a> {
    /// Parses the arguments of `picodata.sql`: a statement, its parameters and options.
    ///
    /// Errors: `Argument`.
    pub fn read(args: &'a [u8], settings: Settings) -> Result<Self> {
        let usage = || Error::new(Code::Argument, "picodata.sql takes a statement, an array of parameters and options");
        let mut reader = Reader::new(args);
        let count = reader.array_len()?;
        if count == 0 || count > 3 {
            return Err(usage());
        }
        let text = reader.str().map_err(|error| if error.message.contains("UTF-8") { error } else { usage() })?;
        let params = if count > 1 { array_or_nil(&mut reader)? } else { &[] };
        let mut arguments = Self { text, params, settings, database: None };
        if count > 2 {
            apply_options(&mut reader, &mut arguments)?;
        }
        Ok(arguments)
    }
}

fn apply_options<'a>(reader: &mut Reader<'a>, arguments: &mut Arguments<'a>) -> Result<()> {
    if reader.take_nil() || reader.peek()? == 0x90 {
        return Ok(());
    }
    let settings = &mut arguments.settings;
    for _ in 0..reader.map_len()? {
        match reader.str()? {
            "timeout" => {
                let seconds = number(reader, "timeout", "seconds", 86_400.0)?;
                settings.timeout = Some(Duration::from_secs_f64(seconds));
            }
            "transaction" | "lock_timeout" | "idle_timeout" | "database" if reader.take_nil() => {}
            "database" => arguments.database = Some(reader.str()?),
            "transaction" => settings.transaction = Some(reader.str().unwrap_or_default().parse()?),
            name @ ("lock_timeout" | "idle_timeout") => {
                let timeout = Some(Duration::from_secs_f64(number(reader, name, "seconds", 86_400.0)?));
                *if name == "lock_timeout" { &mut settings.lock_timeout } else { &mut settings.idle_timeout } = timeout;
            }
            "rows_max" => settings.rows_max = number(reader, "rows_max", "rows", 1e9)?.ceil() as usize,
            "memory_max_mb" => {
                let bytes = size_in_mib(reader, "memory_max_mb", 1e6)? * MIB;
                settings.memory_bytes_max = bytes as usize;
            }
            "executor" => settings.executor = ExecutorChoice::from_name(reader.str().unwrap_or_default())?,
            other => {
                let message = format!("picodata.sql has no option \"{other}\"");
                return Err(Error::new(Code::Argument, message).with_hint(OPTIONS));
            }
        }
    }
    Ok(())
}

fn number(reader: &mut Reader<'_>, name: &str, unit: &str, max: f64) -> Result<f64> {
    check_range(reader.number()?, name, unit, max)
}

/// Reads a number of MiB, or a size such as `1G`.
fn size_in_mib(reader: &mut Reader<'_>, name: &str, max: f64) -> Result<f64> {
    let mib = match Reader::new(reader.rest()).str() {
        Ok(_) => boot::size::parse_bytes(reader.str()?).map_or(f64::NAN, |bytes| bytes as f64 / MIB),
        Err(_) => reader.number()?,
    };
    check_range(mib, name, "MiB", max).map_err(|error| error.with_hint("a size such as '1G' is accepted too"))
}

fn check_range(value: f64, name: &str, unit: &str, max: f64) -> Result<f64> {
    if value > 0.0 && value <= max {
        return Ok(value);
    }
    Err(Error::new(Code::Argument, format!("{name} must be a number of {unit}, more than 0 and up to {max}")))
}

fn array_or_nil<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    if reader.take_nil() {
        return Ok(&[]);
    }
    match reader.peek()? {
        0x90..=0x9f | 0xdc | 0xdd => reader.raw(),
        // Lua sometimes encodes an empty table as a map.
        0x80 => reader.raw().map(|_| &[][..]),
        _ => Err(Error::new(Code::Argument, "the parameters of picodata.sql must be an array")),
    }
}
