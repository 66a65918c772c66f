//! Text form of sizes in bytes.

use std::fmt;
use std::str::FromStr;

use roadstead_proto::value_text;

/// A number of bytes: `4096`, `64MiB`, `200Gi`, `1.5TB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeText(pub u64);

serde_as_text!(SizeText);

/// The smallest accepted limit on the size of the cache (1 MiB). A smaller value most likely lacks its unit, and would
/// cause nearly all images to be evicted.
pub const STORE_SIZE_MIN: u64 = 1 << 20;

/// The units in which sizes are shown: the binary units and then the decimal units, each from large to small.
const UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1000),
    ("B", 1),
];

impl FromStr for SizeText {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = || format!("`{text}` is not a size; write a number and a unit, such as 512MiB, 4GiB or 2TB");
        value_text::size(text).map(Self).ok_or_else(error)
    }
}

impl fmt::Display for SizeText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let exact = UNITS.iter().filter(|(_, factor)| self.0 > 0 && self.0.is_multiple_of(*factor));
        match exact.max_by_key(|(_, factor)| *factor) {
            Some((name, factor)) => write!(f, "{}{name}", self.0 / factor),
            None => write!(f, "{}B", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The expected number of bytes, computed in 128 bits to avoid overflow.
    fn meant(number: &str, unit: &str) -> Option<u64> {
        let factor: u128 = match unit {
            "" | "B" => 1,
            "kB" => 1000,
            "MB" => 1000 * 1000,
            "GB" => 1000 * 1000 * 1000,
            "TB" => 1000 * 1000 * 1000 * 1000,
            "KiB" => 1024,
            "MiB" => 1024 * 1024,
            "GiB" => 1024 * 1024 * 1024,
            "TiB" => 1024 * 1024 * 1024 * 1024,
            _ => return None,
        };
        let number: u128 = number.parse().ok()?;
        u64::try_from(number.checked_mul(factor)?).ok()
    }

    proptest! {
        #[test]
        fn a_size_is_what_it_says_or_refused(number in "[0-9]{0,20}", space in " {0,2}", unit in "([kMGT]|[KMGT]i)?B|[xyzé,-]{0,3}") {
            let text = format!("{number}{space}{unit}");
            prop_assert_eq!(text.parse::<SizeText>().ok(), meant(&number, &unit).map(SizeText), "{}", text);
        }

        #[test]
        fn a_size_is_read_as_it_is_shown(bytes in prop_oneof![any::<u64>(), (0_u64..5000).prop_map(|mib| mib << 20)]) {
            prop_assert_eq!(SizeText(bytes).to_string().parse(), Ok(SizeText(bytes)));
        }

        #[test]
        fn any_text_has_an_answer(text in "\\PC{0,20}") {
            let _ = text.parse::<SizeText>();
        }
    }

    #[test]
    fn reads_what_people_write() {
        let table =
            [("0", 0), ("4096", 4096), ("10MB", 10_000_000), ("64MiB", 64 << 20), ("2 GiB", 2 << 30), ("1B", 1)];
        for (text, bytes) in table {
            assert_eq!(text.parse(), Ok(SizeText(bytes)), "{text}");
        }
        for text in ["", "MiB", "1X", "-1", "1,5GiB", "99999999999GiB"] {
            assert!(text.parse::<SizeText>().unwrap_err().starts_with(&format!("`{text}` is not a size")));
        }
    }

    #[test]
    fn shows_what_was_written() {
        for text in ["0B", "64MiB", "2GiB", "1KiB", "1001B", "200GB", "2TB", "1000MiB"] {
            assert_eq!(text.parse::<SizeText>().unwrap().to_string(), text);
        }
    }
}
