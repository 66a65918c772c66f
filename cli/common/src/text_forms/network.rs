//! Parses and formats IP networks, written in CIDR notation or as a single address.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network(pub IpNet);

serde_as_text!(Network);

impl std::str::FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let single_address = || text.parse::<IpAddr>().map(IpNet::from).ok();
        let network = text.parse().ok().or_else(single_address);
        network.map(|network: IpNet| Self(network.trunc())).ok_or_else(|| {
            format!("`{text}` is not a network; write CIDR notation, such as 10.0.0.0/8, or a single address")
        })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_network_of_one() {
        for (text, shown) in [
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("192.168.1.7", "192.168.1.7/32"),
            ("fd00::/8", "fd00::/8"),
            ("::1", "::1/128"),
        ] {
            assert_eq!(text.parse::<Network>().unwrap().0.to_string(), shown);
        }
        for text in ["", "10.0.0.0/33", "10.0/8", "localhost", "10.0.0.0/8,11.0.0.0/8"] {
            assert!(text.parse::<Network>().unwrap_err().contains("such as 10.0.0.0/8"), "{text}");
        }
    }
}
