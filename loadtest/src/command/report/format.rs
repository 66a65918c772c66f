//! Formats numbers with their units: about three significant digits, decimal prefixes, and a no-break space before the
//! unit.

pub fn number(value: f64) -> String {
    if value < 99.95 && value.fract() != 0.0 {
        return format!("{value:.*}", if value < 9.995 { 2 } else { 1 });
    }

    let mut digits = format!("{value:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

pub fn counted(count: u64, plural: &str) -> String {
    format!("{} {}", number(count as f64), if count == 1 { plural.trim_end_matches('s') } else { plural })
}

pub fn bytes(value: f64) -> String {
    scaled(value, &["B", "kB", "MB", "GB", "TB"])
}

pub fn millis(value: f64) -> String {
    scaled(value * 1000.0, &["µs", "ms", "s"])
}

fn scaled(value: f64, units: &[&str]) -> String {
    match units {
        [_, larger @ ..] if value >= 999.5 && !larger.is_empty() => scaled(value / 1000.0, larger),
        _ => format!("{}\u{a0}{}", number(value), units[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits_or_separators() {
        assert_eq!(
            [0.0, 0.714, 38.04, 512.4, 41_200.0, 1e6].map(number),
            ["0", "0.71", "38.0", "512", "41,200", "1,000,000"]
        );
        assert_eq!([millis(0.038), millis(1420.0), bytes(999_600.0)], ["38\u{a0}µs", "1.42\u{a0}s", "1.00\u{a0}MB"]);
    }
}
