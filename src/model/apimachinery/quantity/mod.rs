//! Resource quantities (`resource.Quantity`), stored exactly in nano-units and printed in upstream's canonical form.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/api/resource/quantity.go`.

use std::cmp::Ordering;
use std::fmt;
use std::ops::{Add, AddAssign, Neg, Sub};
use std::str::FromStr;

const NANO: i128 = 1_000_000_000;
const MAX_NANOS: i128 = i64::MAX as i128 * NANO;
const DECIMAL_SUFFIXES: &[(&str, i32)] =
    &[("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
const BINARY_SUFFIXES: &[&str] = &["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// The notation that a quantity was parsed from and is printed in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    /// `100m`, `5k`.
    #[default]
    DecimalSi,
    /// `128Mi`.
    BinarySi,
    /// `12e3`.
    DecimalExponent,
}

/// Equality and ordering compare only the amount, not the format.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quantity {
    nanos: i128,
    format: Format,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")]
pub struct ParseQuantityError;

impl Quantity {
    pub fn from_units(value: i64) -> Self {
        Self { nanos: i128::from(value) * NANO, format: Format::DecimalSi }
    }

    pub fn from_millis(value: i64) -> Self {
        Self { nanos: i128::from(value) * (NANO / 1000), format: Format::DecimalSi }
    }

    /// A byte count, printed with binary suffixes.
    pub fn from_bytes(value: i64) -> Self {
        Self { nanos: i128::from(value) * NANO, format: Format::BinarySi }
    }

    /// Whole units, rounded up (away from zero).
    pub fn value(self) -> i64 {
        scaled(self.nanos, NANO)
    }

    /// Thousandths, rounded up (away from zero).
    pub fn milli_value(self) -> i64 {
        scaled(self.nanos, NANO / 1000)
    }

    /// May lose precision.
    pub fn as_approximate_f64(self) -> f64 {
        self.nanos as f64 / NANO as f64
    }

    pub fn is_zero(self) -> bool {
        self.nanos == 0
    }

    pub fn is_negative(self) -> bool {
        self.nanos < 0
    }

    pub fn format(self) -> Format {
        self.format
    }
}

fn div_away_from_zero(nanos: i128, unit: i128) -> i128 {
    nanos / unit + (nanos % unit).signum()
}

fn scaled(nanos: i128, unit: i128) -> i64 {
    let value = div_away_from_zero(nanos, unit);
    i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX })
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nanos == other.nanos
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> Ordering {
        self.nanos.cmp(&other.nanos)
    }
}

/// As upstream, keeps the left operand's format unless the left operand is zero.
fn with_merged_format(left: Quantity, right: Quantity, nanos: i128) -> Quantity {
    let format = if left.nanos == 0 { right.format } else { left.format };
    Quantity { nanos: nanos.clamp(-MAX_NANOS, MAX_NANOS), format }
}

impl Add for Quantity {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        with_merged_format(self, other, self.nanos + other.nanos)
    }
}

impl AddAssign for Quantity {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Quantity {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        with_merged_format(self, other, self.nanos - other.nanos)
    }
}

impl Neg for Quantity {
    type Output = Self;

    fn neg(self) -> Self {
        Self { nanos: -self.nanos, ..self }
    }
}

impl FromStr for Quantity {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, ParseQuantityError> {
        let (negative, rest) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };

        let end = rest.bytes().position(|byte| !byte.is_ascii_digit() && byte != b'.').unwrap_or(rest.len());
        let (number, suffix) = rest.split_at(end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
            return Err(ParseQuantityError);
        }

        let (format, scale) = parse_suffix(suffix)?;
        let nanos = to_nanos(whole, fraction, scale);
        Ok(Self { nanos: if negative { -nanos } else { nanos }, format })
    }
}

enum Scale {
    Decimal(i32),
    Binary(u32),
}

fn parse_suffix(suffix: &str) -> Result<(Format, Scale), ParseQuantityError> {
    if let Some((_, power)) = DECIMAL_SUFFIXES.iter().find(|(name, _)| *name == suffix) {
        return Ok((Format::DecimalSi, Scale::Decimal(*power)));
    }
    if let Some(index) = BINARY_SUFFIXES.iter().position(|name| *name == suffix) {
        return Ok((Format::BinarySi, Scale::Binary(10 * index as u32)));
    }
    let digits = suffix.strip_prefix(['e', 'E']).ok_or(ParseQuantityError)?;
    let power: i32 = digits.parse().map_err(|_| ParseQuantityError)?;
    Ok((Format::DecimalExponent, Scale::Decimal(power)))
}

/// The amount in nano-units, rounded up and capped.
fn to_nanos(whole: &str, fraction: &str, scale: Scale) -> i128 {
    let digits: String = whole.chars().chain(fraction.chars()).collect();
    let digits = digits.trim_start_matches('0');
    if digits.is_empty() {
        return 0;
    }

    let places = i32::try_from(fraction.len()).unwrap_or(i32::MAX);
    let (power, factor) = match scale {
        Scale::Decimal(power) => (power, 1),
        Scale::Binary(shift) => (0, 1_i128 << shift),
    };
    // The value is digits · factor · 10^exponent billionths.
    let exponent = power.saturating_sub(places).saturating_add(9);

    // 30 digits cover the 28 of the cap; further digits can only round up.
    let (kept, dropped) = digits.split_at(digits.len().min(18 + 12));
    let exponent = exponent.saturating_add(i32::try_from(dropped.len()).unwrap_or(i32::MAX));
    let inexact = dropped.bytes().any(|byte| byte != b'0');

    let mantissa: i128 = kept.parse().unwrap_or(i128::MAX);
    let Some(mantissa) = mantissa.checked_mul(factor) else {
        // Overflow: the value either exceeds the cap or is a fraction with very many digits.
        let whole = if exponent >= 0 { MAX_NANOS } else { scale_down(mantissa, exponent, inexact) };
        return whole.saturating_mul(factor).min(MAX_NANOS);
    };

    if exponent >= 0 {
        let scaled = 10_i128.checked_pow(exponent.unsigned_abs()).and_then(|tens| mantissa.checked_mul(tens));
        return scaled.unwrap_or(MAX_NANOS).min(MAX_NANOS);
    }
    scale_down(mantissa, exponent, inexact).min(MAX_NANOS)
}

fn scale_down(mantissa: i128, exponent: i32, inexact: bool) -> i128 {
    match 10_i128.checked_pow(exponent.unsigned_abs()) {
        Some(tens) if mantissa % tens == 0 && inexact => mantissa / tens + 1,
        Some(tens) => div_away_from_zero(mantissa, tens),
        None => 1,
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nanos == 0 {
            return f.write_str("0");
        }

        let whole = self.nanos % NANO == 0;
        if self.format == Format::BinarySi && whole && self.nanos.abs() >= 1024 * NANO {
            let mut mantissa = self.nanos / NANO;
            let mut power = 0;
            while mantissa % 1024 == 0 && power + 1 < BINARY_SUFFIXES.len() {
                mantissa /= 1024;
                power += 1;
            }
            return write!(f, "{mantissa}{}", BINARY_SUFFIXES.get(power).copied().unwrap_or(""));
        }

        let mut mantissa = self.nanos;
        let mut exponent = -9;
        while mantissa % 1000 == 0 && exponent < 18 {
            mantissa /= 1000;
            exponent += 3;
        }

        if self.format == Format::DecimalExponent {
            return if exponent == 0 { write!(f, "{mantissa}") } else { write!(f, "{mantissa}e{exponent}") };
        }
        let suffix = DECIMAL_SUFFIXES.iter().find(|(_, power)| *power == exponent).map_or("", |(name, _)| name);
        write!(f, "{mantissa}{suffix}")
    }
}

#[cfg(test)]
mod tests;
