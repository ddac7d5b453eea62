//! Properties of NUMERIC. The binder's recorded expressions compare its results with PostgreSQL's.

use super::{Finite, Numeric, Rounding, narrow, power_of_ten};
use crate::budget::Budget;
use crate::{Decimal, Result};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::time::Instant;

fn number(text: &str) -> Numeric {
    text.parse().unwrap()
}

fn positive() -> impl Strategy<Value = Numeric> {
    ("[1-9]([0-9]{0,8}|[09]{0,45}|[0-9]{0,400})", 0..60).prop_map(|it| number(&format!("{}e-{}", it.0, it.1)))
}

fn finite() -> impl Strategy<Value = Numeric> {
    prop_oneof![5 => positive(), 5 => positive().prop_map(Numeric::negate), 1 => Just(number("0.00"))]
}

fn decimal() -> impl Strategy<Value = Decimal> {
    ("-?([0-9]{1,6}|[0-9]{1,38}|9{37,38})", prop_oneof![0..5u8, 0..39u8])
        .prop_map(|it| Decimal::new(it.0.parse().unwrap(), it.1))
}

/// The least and the greatest number that can round to this one.
fn rounding_bounds(rounded: &Numeric) -> [Numeric; 2] {
    [-5, 5].map(|half| rounded.add(&Numeric::Finite(Finite::new(half, rounded.scale().unwrap() + 1))).unwrap())
}

/// Compares the texts, which also show the scales.
fn assert_same(narrow: Option<Decimal>, general: Result<Numeric>) {
    if let Some(narrow) = narrow {
        assert_eq!(narrow.to_string(), general.unwrap().to_decimal().unwrap().to_string());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 1_000, ..Default::default() })]

    #[test]
    fn text_keeps_the_value_and_the_scale(x in finite()) {
        let read = number(&x.to_string());
        prop_assert_eq!((read.scale(), read), (x.scale(), x));
    }

    #[test]
    fn narrow_arithmetic_agrees_with_the_general_one(a in decimal(), b in decimal(), scale in -3..42i16) {
        let (x, y) = (Numeric::from(a), Numeric::from(b));
        assert_same(narrow::add(a, b), x.add(&y));
        assert_same(narrow::subtract(a, b), x.subtract(&y));
        assert_same(narrow::multiply(a, b), x.multiply(&y));
        assert_same(narrow::divide(a, b), x.divide(&y));
        assert_same(narrow::remainder(a, b), x.remainder(&y));
        assert_same(narrow::round(a, scale.into()), x.round(scale.into(), Rounding::Nearest));
        assert_same(narrow::fit(a, 20, scale), x.fit(20, scale));
        prop_assert_eq!(x.to_f64()?, a.to_f64());
    }

    #[test]
    fn quotient_and_remainder_restore_the_dividend(a in finite(), b in positive()) {
        let remainder = a.remainder(&b)?;
        prop_assert_eq!(a.divide_whole(&b)?.multiply(&b)?.add(&remainder)?, a);
        prop_assert!(remainder.abs() < b);
    }

    #[test]
    fn quotients_and_roots_are_rounded_correctly(a in positive(), b in positive()) {
        let [low, high] = rounding_bounds(&a.divide(&b)?);
        prop_assert!((low.multiply(&b)?..high.multiply(&b)?).contains(&a));
        let [low, high] = rounding_bounds(&a.sqrt()?);
        prop_assert!((low.multiply(&low)?..high.multiply(&high)?).contains(&a));
    }

    #[test]
    fn an_integer_power_is_a_rounded_product(x in finite(), exponent in 0..12i64) {
        let power = x.power(&exponent.into())?;
        let product = (0..exponent).try_fold(Numeric::from(1), |product, _| product.multiply(&x))?;
        prop_assert_eq!(product.round(power.scale().unwrap() as i32, Rounding::Nearest)?, power);
    }

    #[test]
    fn the_logarithm_undoes_the_exponential(text in "-?[0-9]{1,2}\\.[0-9]{10}") {
        prop_assert_eq!(number(&text).exp()?.ln()?.round(10, Rounding::Nearest)?, number(&text));
    }

    #[test]
    fn gcd_and_lcm_have_the_product_of_their_arguments(a in finite(), b in finite()) {
        prop_assert_eq!(a.gcd(&b)?.multiply(&a.lcm(&b)?)?, a.multiply(&b)?.abs());
    }

    #[test]
    fn trimming_removes_exactly_the_zeros(x in finite()) {
        let padded = x.round(70, Rounding::Nearest)?;
        let text = padded.to_string();
        prop_assert_eq!(padded.trim_scale().to_string(), text.trim_end_matches('0').trim_end_matches('.'));
    }

    #[test]
    fn digits_are_counted_exactly_at_powers_of_ten(digits in 1..2_000u32) {
        prop_assert_eq!(Finite::new(power_of_ten(digits), digits).exponent(), Some(0));
        prop_assert_eq!(Finite::new(power_of_ten(digits) - 1, digits).exponent(), Some(-1));
    }
}

#[test]
fn long_computations_end_with_the_budget() {
    let budget = Budget { stop: Default::default(), deadline: Instant::now(), memory_bytes_max: usize::MAX };
    let (long, precise) = (number(&"7".repeat(5_000)), number(&format!("1.{}", "3".repeat(1_000))));
    budget.enter(|| {
        assert!(long.sqrt().is_err() && long.multiply(&long).is_err());
        assert!(precise.ln().is_err() && precise.exp().is_err() && precise.power(&100_000.into()).is_err());
        assert!(Numeric::factorial(30_000).is_err());
    });
}
