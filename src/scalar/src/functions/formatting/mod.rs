//! The functions that print and read values by a template. The module `templates` has the language of templates.

mod read_number;
mod times;
mod write_number;

use crate::call::{Body, body};
use crate::errors::check_allocation;
use crate::table::Table;
use crate::templates::Rules;
use crate::templates::fields::{self, TimeTemplatePart};
use crate::templates::numbers::NumberTemplate;
use model::{Code, Result, sqlstate};

pub(super) fn register(table: &mut Table) {
    let exact: Body = body!(|x, template| write_number::exact(&x, &number_template(template)?)?);
    let to_char: [(&str, Body); 8] = [
        ("int4", exact),
        ("int8", exact),
        ("numeric", exact),
        ("float4", body!(|x, template| write_number::real(x, &number_template(template)?)?)),
        ("float8", body!(|x, template| write_number::double(x, &number_template(template)?)?)),
        ("timestamp", body!(|at, template, zone| times::write_timestamp(at, template, zone)?)),
        ("timestamptz", body!(|at, template, zone| times::write_timestamp(at, template, zone)?)),
        ("interval", body!(|interval, template| times::write_interval(interval, template)?)),
    ];
    for (ty, body) in to_char {
        table.function(&format!("to_char({ty}, text) -> text"), body).stable();
    }
    let readers: [(&str, &str, Body); 3] = [
        ("to_number", "numeric", body!(|text, template| read_number::read(text, template)?)),
        ("to_date", "date", body!(|text, template| times::read_date(text, template)?)),
        ("to_timestamp", "timestamptz", body!(|text, template, zone| times::read_instant(text, template, zone)?)),
    ];
    for (name, ty, body) in readers {
        table.function(&format!("{name}(text, text) -> {ty}"), body).stable();
    }
}

/// Neither a parsed template nor its output takes more room than this.
fn check_template_size(template: &str) -> Result<()> {
    check_allocation(template.len().saturating_mul(size_of::<TimeTemplatePart>()))
}

fn time_template(template: &str) -> Result<Vec<TimeTemplatePart>> {
    check_template_size(template).map(|()| fields::parse(template))
}

fn number_template(template: &str) -> Result<NumberTemplate> {
    check_template_size(template)?;
    NumberTemplate::parse_with(Rules::Postgres, template).map_err(|error| match error.code {
        Code::InvalidStatement => Rules::Postgres.refine(error, sqlstate::SYNTAX_ERROR),
        _ => error,
    })
}
