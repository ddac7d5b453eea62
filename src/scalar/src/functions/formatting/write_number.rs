//! `to_char` of numbers: rounds a number to the digits that the template then lays out.

use crate::Numeric;
use crate::numeric::Rounding;
use crate::templates::numbers::NumberTemplate;
use crate::templates::write_number::{format_float, rounded, signed};
use model::Result;

pub(super) fn exact(number: &Numeric, template: &NumberTemplate) -> Result<String> {
    if template.is_scientific {
        return Ok(scientific(number, template));
    }
    if template.is_roman {
        let integer: i32 = number.to_integer(crate::Base::INT4)?;
        return Ok(lay_out(&integer.to_string(), 0, template));
    }
    let shifted = match template.shift {
        0 => number,
        shift => &number.multiply(&format!("1e{shift}").parse()?)?,
    };
    Ok(lay_out(&shifted.round(template.fraction as i32, Rounding::Nearest)?.to_string(), template.fraction, template))
}

pub(super) fn real(number: f32, template: &NumberTemplate) -> Result<String> {
    float((number * shift_factor(template) as f32).into(), f32::DIGITS, template)
}

pub(super) fn double(number: f64, template: &NumberTemplate) -> Result<String> {
    float(number * shift_factor(template), f64::DIGITS, template)
}

fn shift_factor(template: &NumberTemplate) -> f64 {
    if template.is_roman { 1.0 } else { 10f64.powf(template.shift as f64) }
}

/// The fraction is cut short where the type has no more significant `digits`.
fn float(shifted: f64, digits: u32, template: &NumberTemplate) -> Result<String> {
    match (shifted.is_finite(), template.is_scientific) {
        (false, true) => Ok(scientific(&Numeric::NaN, template)),
        (false, false) => {
            let word = Numeric::from_float(shifted, digits)?.to_string();
            let places = (digits as usize).saturating_sub(word.trim_start_matches('-').len());
            Ok(lay_out(&word, places.min(template.fraction), template))
        }
        (true, _) => format_float(&NumberTemplate { shift: 0, ..template.clone() }, shifted, digits as usize),
    }
}

/// The letters of NaN and Infinity count as digits. A number that does not fit gets `places` marks after the point.
fn lay_out(number: &str, places: usize, template: &NumberTemplate) -> String {
    let unsigned = number.trim_start_matches('-');
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let fraction = if whole.len() > template.whole { &"#".repeat(places) } else { fraction };
    template.format(number.starts_with('-'), whole, fraction)
}

/// The exponent is chosen before rounding, so 9.99 can become `10.0e+00`.
fn scientific(number: &Numeric, template: &NumberTemplate) -> String {
    let Some(scale) = number.scale() else {
        return format!(" {}.{}", "#".repeat(template.whole), "#".repeat(template.fraction + "e+00".len()));
    };
    let digits: String = number.to_string().chars().filter(char::is_ascii_digit).skip_while(|it| *it == '0').collect();
    let digits_after_first = digits.len().saturating_sub(1);
    let exponent = if number.is_zero() { 0 } else { digits_after_first as i32 - scale as i32 };
    let mut mantissa = rounded(&digits, digits_after_first, 0, template.fraction);
    if template.fraction > 0 {
        mantissa.insert(mantissa.len() - template.fraction, '.');
    }
    format!("{}{mantissa}e{}", if number.is_negative() { '-' } else { ' ' }, signed(exponent))
}
