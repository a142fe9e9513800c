//! Values that are a count or a percentage (`maxUnavailable`, `maxSurge`, `minAvailable`).

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Rounding {
    Up,
    Down,
}

/// The count, or the percentage of `total`. Saturates instead of overflowing.
pub(crate) fn scaled_value(value: &IntOrString, total: i64, rounding: Rounding) -> i64 {
    match value {
        IntOrString::Int(count) => (*count).into(),
        IntOrString::String(percent) => {
            let product = total.saturating_mul(raftsman_apimachinery::format::percent(percent).unwrap_or(0));
            match rounding {
                Rounding::Up => product.saturating_add(99) / 100,
                Rounding::Down => product / 100,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_round_up_or_down() {
        let percent = |text: &str| IntOrString::String(text.to_owned());
        assert_eq!(scaled_value(&IntOrString::Int(7), 3, Rounding::Up), 7);
        assert_eq!(
            (scaled_value(&percent("25%"), 3, Rounding::Up), scaled_value(&percent("25%"), 3, Rounding::Down)),
            (1, 0)
        );
        assert_eq!(scaled_value(&percent("99999999999%"), i64::MAX, Rounding::Up), i64::MAX / 100);
    }
}
