//! Text forms of values in settings and output.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `span.rs` | durations: `30s`, `24h`, `7d` |
//! | `size.rs` | sizes in bytes: `512MiB`, `10GB` |
//! | `log_format.rs` | the values of `--log-format` |
//! | `host_port.rs` | `HOST:PORT`: which names and addresses are valid, and which are loopback |
//! | `network.rs` | networks: `10.0.0.0/8`, or a single address |
//! | `protected_images.rs` | patterns of images that are not deleted to make room: `group platform/ci base/**` |
//! | `table.rs` | aligns columns, and removes control characters from foreign text |

/// Reads and writes a type in TOML by its text form.
macro_rules! serde_as_text {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

mod host_port;
mod log_format;
mod network;
mod protected_images;
mod size;
mod span;
mod table;

pub(crate) use host_port::{HostPort, listen_address};
pub(crate) use log_format::LogFormat;
pub(crate) use network::Network;
pub(crate) use protected_images::ProtectedImages;
pub(crate) use size::{STORE_SIZE_MIN, SizeText};
pub(crate) use span::DurationText;
pub(crate) use table::{UNKNOWN, aligned, shown};
