//! Spells an unquoted number as the subnet's code receives it. Compose and Node.js parse the number and print it again,
//! so `4.0` arrives as `4`, and `1.10` as `1.1`.

use std::ops::Range;

/// Returns what Compose makes of an unquoted YAML value, or `None` if it is not a number.
pub(super) fn of_compose(written: &str) -> Option<String> {
    let plain = written.replace('_', "");
    if let Some(integer) = prefixed(&plain).or_else(|| octal(&plain)).or_else(|| plain.parse().ok())
        && (i128::from(i64::MIN)..=u64::MAX.into()).contains(&integer)
    {
        return Some(integer.to_string());
    }
    Some(spell(decimal(&plain)?, -4..6, 2))
}

/// Returns what pm2 makes of an unquoted YAML value or of a number in JSON, or `None` if it is not a number.
pub(super) fn of_pm2(written: &str) -> Option<String> {
    match prefixed(written) {
        Some(integer) => of_pm2(&integer.to_string()),
        // Adding zero removes the sign of `-0`.
        None => Some(spell(decimal(written)? + 0.0, -6..21, 1)),
    }
}

/// Like [`of_pm2`] for a JavaScript literal, in which a leading zero means octal.
pub(super) fn of_javascript(written: &str) -> Option<String> {
    of_pm2(&octal(written).map_or(written.into(), |integer| integer.to_string()))
}

fn decimal(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

fn prefixed(text: &str) -> Option<i128> {
    [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().find_map(|(prefix, radix)| integer(text, prefix, radix))
}

fn octal(text: &str) -> Option<i128> {
    integer(text, "0", 8)
}

fn integer(text: &str, prefix: &str, radix: u32) -> Option<i128> {
    let digits = text.trim_start_matches(['+', '-']).strip_prefix(prefix)?;
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Some(if text.starts_with('-') { -magnitude } else { magnitude })
}

/// Prints the shortest form of a number. An exponent outside `plain` is written out, with at least `width` digits.
fn spell(number: f64, plain: Range<i32>, width: usize) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: i32 = exponent.parse().unwrap_or_default();
    if plain.contains(&exponent) {
        return number.to_string();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{digits}e{sign}{:0width$}", exponent.abs())
}
