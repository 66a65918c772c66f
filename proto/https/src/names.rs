//! Whether a certificate is valid for a host, and whether an authority may sign for a name (RFC 5280 §4.2.1.10).

use std::fmt;
use std::mem::discriminant;
use std::net::IpAddr;

use rustls::pki_types::{self, ServerName};

use crate::certificate::{Extensions, Name};

/// Most comparisons of names with the constraints of one authority. Both come from the server.
const COMPARISONS_MAX: usize = 250_000;

impl<'a> Name<'a> {
    pub(crate) fn of_host(host: &'a ServerName<'_>) -> Option<Self> {
        match host {
            ServerName::DnsName(name) => Some(Self::Dns(name.as_ref().trim_end_matches('.').as_bytes())),
            ServerName::IpAddress(pki_types::IpAddr::V4(address)) => Some(Self::Address(address.as_ref())),
            ServerName::IpAddress(pki_types::IpAddr::V6(address)) => Some(Self::Address(address.as_ref())),
            _ => None,
        }
    }

    /// Whether a certificate with this name is valid for the host. A wildcard stands for the whole first label.
    pub(crate) fn covers(self, host: Name<'_>) -> bool {
        match (self, host) {
            (Self::Dns([b'*', domain @ ..]), Name::Dns(host)) => {
                host.iter().position(|byte| *byte == b'.').is_some_and(|dot| host[dot..].eq_ignore_ascii_case(domain))
            }
            (Self::Dns(name), Name::Dns(host)) => name.eq_ignore_ascii_case(host),
            (Self::Address(name), Name::Address(host)) => address(name).is_some_and(|it| Some(it) == address(host)),
            _ => false,
        }
    }

    fn is_within(self, constraint: Name<'_>) -> bool {
        match (self, constraint) {
            (Self::Dns(name), Name::Dns(domain)) => {
                let Some(at) = name.len().checked_sub(domain.len()) else { return false };
                let is_between_labels = at == 0 || name[at - 1] == b'.' || matches!(domain, [] | [b'.', ..]);
                is_between_labels && name[at..].eq_ignore_ascii_case(domain)
            }
            (Self::Address(address), Name::Address(constraint)) => {
                let (network, mask) = constraint.split_at(constraint.len() / 2);
                let mut bytes = address.iter().zip(network).zip(mask);
                address.len() == network.len() && bytes.all(|((own, network), mask)| own & mask == network & mask)
            }
            _ => false,
        }
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Dns(name) => name.escape_ascii().fmt(f),
            Self::Address(bytes) => match address(bytes) {
                Some(address) => address.fmt(f),
                None => f.write_str("an invalid address"),
            },
        }
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_canonical())
}

/// Whether the name constraints of an authority allow all these names.
pub(crate) fn are_allowed(names: &[Name<'_>], authority: &Extensions<'_>) -> bool {
    let Extensions { permitted, excluded, .. } = authority;
    let is_allowed = |name: &Name<'_>| {
        // Constraints on domains do not restrict addresses, nor the reverse.
        let mut of_its_kind = permitted.iter().filter(|it| discriminant(*it) == discriminant(name)).peekable();
        let is_permitted = of_its_kind.peek().is_none() || of_its_kind.any(|it| name.is_within(*it));
        is_permitted && !excluded.iter().any(|it| name.is_within(*it))
    };
    names.len() * (permitted.len() + excluded.len()) <= COMPARISONS_MAX && names.iter().all(is_allowed)
}
