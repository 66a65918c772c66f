//! How values are written in flags, configuration files and output: durations, sizes, addresses and tables.

/// Implements `Serialize` and `Deserialize` for a type as a string, through its `Display` and `FromStr`.
macro_rules! serde_as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = match <toml::Value as serde::Deserialize>::deserialize(deserializer)? {
                    toml::Value::String(text) => text,
                    // A number may be valid, as in `drain_delay = 0`. If not, the type's error says what is missing.
                    other => other.to_string(),
                };
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

mod csv;
mod duration;
mod host_port;
mod network;
mod protected_images;
mod size;
mod table;
pub mod terminal;
mod toml_error;
mod wrap;

pub use csv::csv;
pub use duration::DurationText;
pub use host_port::{HostPort, listen_address};
pub use network::Network;
pub use protected_images::ProtectedImages;
pub use size::{STORE_SIZE_MIN, SizeText};
pub use table::{UNKNOWN, aligned, aligned_rows, shown};
pub use toml_error::toml_error;
pub use wrap::{LINE_WIDTH, fitted, with_short_digests, wrapped, wrapped_help};
