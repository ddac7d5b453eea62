//! The operators and functions of integers. They compute in 64 bits, and then check the range of the result's type.

use crate::Base;
use crate::call::{Body, IntoValue, body};
use crate::errors::{division_by_zero, out_of_range};
use crate::table::Table;
use model::Result;

pub(super) trait Integer: TryFrom<i64> + IntoValue {
    const NAME: &str;
    const TYPE: Base;

    /// None stands for a number that does not even fit 64 bits.
    #[inline]
    fn fit(wide: Option<i64>) -> Result<Self> {
        wide.and_then(|wide| wide.try_into().ok()).ok_or_else(|| out_of_range(&Self::TYPE.into()))
    }
}

impl Integer for i16 {
    const NAME: &str = "int2";
    const TYPE: Base = Base::INT2;
}

impl Integer for i32 {
    const NAME: &str = "int4";
    const TYPE: Base = Base::INT4;
}

impl Integer for i64 {
    const NAME: &str = "int8";
    const TYPE: Base = Base::INT8;
}

pub(super) fn register(table: &mut Table) {
    add_arithmetic::<i16>(table, &[]);
    add_arithmetic::<i32>(table, &["int2"]);
    add_arithmetic::<i64>(table, &["int2", "int4"]);
    add_divisibility::<i32>(table);
    add_divisibility::<i64>(table);
    add_bitwise(table);
}

fn add_arithmetic<T: Integer>(table: &mut Table, narrower_types: &[&str]) {
    let ty = T::NAME;
    let operators: [(&str, Body); 4] = [
        ("+", body!(|a: i64, b| T::fit(a.checked_add(b))?)),
        ("-", body!(|a: i64, b| T::fit(a.checked_sub(b))?)),
        ("*", body!(|a: i64, b| T::fit(a.checked_mul(b))?)),
        ("/", body!(|a: i64, b| T::fit(a.checked_div(divisor(b)?))?)),
    ];
    for (name, body) in operators {
        table.operator(&format!("{name}({ty}, {ty}) -> {ty}"), body);
        for narrower in narrower_types {
            table.operator(&format!("{name}({ty}, {narrower}) -> {ty}"), body);
            table.operator(&format!("{name}({narrower}, {ty}) -> {ty}"), body);
        }
    }
    let remainder: Body = body!(|a: i64, b| a.wrapping_rem(divisor(b)?));
    table.operator(&format!("%({ty}, {ty}) -> {ty}"), remainder);
    table.function(&format!("mod({ty}, {ty}) -> {ty}"), remainder);
    let abs: Body = body!(|a: i64| T::fit(a.checked_abs())?);
    table.operator(&format!("@({ty}) -> {ty}"), abs);
    table.function(&format!("abs({ty}) -> {ty}"), abs);
    table.operator(&format!("+({ty}) -> {ty}"), body!(|a: i64| a));
    table.operator(&format!("-({ty}) -> {ty}"), body!(|a: i64| T::fit(a.checked_neg())?));
}

fn add_divisibility<T: Integer>(table: &mut Table) {
    let ty = T::NAME;
    table.function(&format!("gcd({ty}, {ty}) -> {ty}"), body!(|a, b| T::fit(gcd(a, b))?));
    table.function(&format!("lcm({ty}, {ty}) -> {ty}"), body!(|a, b| T::fit(lcm(a, b))?));
}

fn add_bitwise(table: &mut Table) {
    for ty in ["int2", "int4", "int8"] {
        table.operator(&format!("&({ty}, {ty}) -> {ty}"), body!(|a: i64, b: i64| a & b));
        table.operator(&format!("|({ty}, {ty}) -> {ty}"), body!(|a: i64, b: i64| a | b));
        table.operator(&format!("#({ty}, {ty}) -> {ty}"), body!(|a: i64, b: i64| a ^ b));
        table.operator(&format!("~({ty}) -> {ty}"), body!(|a: i64| !a));
    }
    // PostgreSQL leaves shifts to the processor, which widens a `smallint` and takes the count modulo the width.
    table.operator("<<(int2, int4) -> int2", body!(|a: i32, count: i32| a.wrapping_shl(count as u32) as i16));
    table.operator(">>(int2, int4) -> int2", body!(|a: i32, count: i32| a.wrapping_shr(count as u32)));
    table.operator("<<(int4, int4) -> int4", body!(|a: i32, count: i32| a.wrapping_shl(count as u32)));
    table.operator(">>(int4, int4) -> int4", body!(|a: i32, count: i32| a.wrapping_shr(count as u32)));
    table.operator("<<(int8, int4) -> int8", body!(|a: i64, count: i32| a.wrapping_shl(count as u32)));
    table.operator(">>(int8, int4) -> int8", body!(|a: i64, count: i32| a.wrapping_shr(count as u32)));
}

fn divisor(number: i64) -> Result<i64> {
    if number == 0 { Err(division_by_zero()) } else { Ok(number) }
}

fn gcd(mut a: i64, mut b: i64) -> Option<i64> {
    while b != 0 {
        (a, b) = (b, a.wrapping_rem(b));
    }
    a.checked_abs()
}

fn lcm(a: i64, b: i64) -> Option<i64> {
    if a == 0 || b == 0 { Some(0) } else { (a / gcd(a, b)?).checked_mul(b)?.checked_abs() }
}
