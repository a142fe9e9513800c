//! Go-compatible number formatting.

/// `%g`: the shortest text that round-trips, with an exponent for values from 1e6 and below 1e-4.
pub(super) fn format_general(number: f64) -> String {
    if let Some(name) = non_finite_name(number, ["NaN", "+Inf", "-Inf"]) {
        return name.to_owned();
    }
    let text = format!("{number:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        return format!("{number}");
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

/// The name of NaN or an infinity; `None` for finite numbers.
pub(super) fn non_finite_name(number: f64, [nan, plus, minus]: [&'static str; 3]) -> Option<&'static str> {
    match number {
        _ if number.is_nan() => Some(nan),
        f64::INFINITY => Some(plus),
        f64::NEG_INFINITY => Some(minus),
        _ => None,
    }
}

/// With thousands separators: `1,234.50`.
pub(super) fn format_grouped(number: f64, precision: usize) -> String {
    let text = format!("{number:.precision$}");
    let (sign, text) = text.strip_prefix('-').map_or(("", text.as_str()), |text| ("-", text));
    let (whole, fraction) = text.split_once('.').map_or((text, None), |(whole, fraction)| (whole, Some(fraction)));

    let mut out = sign.to_owned();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    if let Some(fraction) = fraction {
        out.push('.');
        out.push_str(fraction);
    }

    out
}

/// `2.718280×10⁰⁰`. Upstream supports no other precision.
pub(super) fn format_scientific(number: f64) -> String {
    const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    let text = format!("{number:.6e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = format!("{:02}", exponent.abs());
    let digits = digits.bytes().filter_map(|digit| SUPERSCRIPTS.get(usize::from(digit.wrapping_sub(b'0'))));
    let sign = if exponent < 0 { "⁻" } else { "" };
    format!("{mantissa}×10{sign}{}", digits.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_matches_go() {
        for (number, text) in [
            (1.0, "1"),
            (0.0, "0"),
            (1.5, "1.5"),
            (-0.25, "-0.25"),
            (100_000.0, "100000"),
            (1_000_000.0, "1e+06"),
            (1_234_567.0, "1.234567e+06"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (1e100, "1e+100"),
            (f64::NAN, "NaN"),
            (f64::INFINITY, "+Inf"),
        ] {
            assert_eq!(format_general(number), text);
        }

        assert_eq!(format_grouped(1_234_567.5, 2), "1,234,567.50");
        assert_eq!(format_grouped(-123.0, 0), "-123");
        assert_eq!(format_scientific(2.5), "2.500000×10⁰⁰");
    }
}
