//! Reads the fields of a certificate that verification needs (RFC 5280 §4).
//!
//! `x509_cert::Certificate` refuses certificates that Go accepts, such as those with a long serial number or a date before
//! 1970. So only its DER reader is used here, and fields that decide nothing are not interpreted.

use std::collections::HashSet;
use std::time::Duration;

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode as _, Reader as _, SliceReader};
use x509_cert::time::Time;

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
// The tags of optional fields and of alternatives.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const EMAIL_ADDRESS: u8 = 0x81;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;

// Object identifiers: 2.5.29.x, and 1.3.6.1.5.5.7.3.1.
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const CRL_DISTRIBUTION_POINTS: &[u8] = &[0x55, 0x1d, 31];
const CERTIFICATE_POLICIES: &[u8] = &[0x55, 0x1d, 32];
const POLICY_MAPPINGS: &[u8] = &[0x55, 0x1d, 33];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const INHIBIT_ANY_POLICY: &[u8] = &[0x55, 0x1d, 54];
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];

/// `keyCertSign` in the first byte of the key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// Names and identifiers are kept as they are encoded.
#[derive(Debug)]
pub(crate) struct Certificate<'a> {
    pub(crate) signed_part: &'a [u8],
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Since 1970, as is `not_after`.
    pub(crate) not_before: Duration,
    pub(crate) not_after: Duration,
    /// The whole `SubjectPublicKeyInfo`, which consists of the next two fields.
    pub(crate) key_info: &'a [u8],
    pub(crate) key_algorithm: &'a [u8],
    pub(crate) key: &'a [u8],
    /// Versions 1 and 2 have no extensions.
    pub(crate) extensions: Option<Extensions<'a>>,
}

#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is the result of another extension")]
pub(crate) struct Extensions<'a> {
    pub(crate) is_authority: bool,
    /// Most intermediate certificates below this one.
    pub(crate) path_length: Option<u32>,
    pub(crate) forbids_signing_certificates: bool,
    pub(crate) forbids_servers: bool,
    pub(crate) names: Vec<Name<'a>>,
    pub(crate) permitted: Vec<Name<'a>>,
    pub(crate) excluded: Vec<Name<'a>>,
    pub(crate) has_unknown_critical: bool,
}

/// The kinds of names that can identify a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name<'a> {
    Dns(&'a [u8]),
    /// In a constraint, the address is followed by its mask.
    Address(&'a [u8]),
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let [signed, signature_algorithm, signature] = single(der)?.fields()?;
        let fields = elements(signed.content(SEQUENCE)?)?;
        let (version, fields) = match &*fields {
            [first, rest @ ..] if first.tag == VERSION => (single(first.value)?.content(INTEGER)?, rest),
            all => (&[0][..], all),
        };
        let [_serial, signed_algorithm, issuer, validity, subject, key_info, optional @ ..] = fields else {
            return None;
        };
        if signed_algorithm.der != signature_algorithm.der {
            return None;
        }
        let [not_before, not_after] = validity.fields()?;
        let [key_algorithm, key] = key_info.fields()?;
        let extensions = match (version, optional.iter().find(|field| field.tag == EXTENSIONS)) {
            ([0 | 1], None) => None,
            ([2], None) => Some(Extensions::default()),
            ([2], Some(field)) => Some(Extensions::parse(field.value)?),
            _ => return None,
        };
        Some(Self {
            signed_part: signed.der,
            signature_algorithm: signature_algorithm.content(SEQUENCE)?,
            signature: signature.bytes()?,
            issuer: issuer.content(SEQUENCE)?,
            subject: subject.content(SEQUENCE)?,
            not_before: not_before.time()?,
            not_after: not_after.time()?,
            key_info: key_info.der,
            key_algorithm: key_algorithm.content(SEQUENCE)?,
            key: key.bytes()?,
            extensions,
        })
    }

    /// Whether its extensions allow it to sign certificates. Version 1 has none.
    pub(crate) fn may_sign(&self) -> bool {
        self.extensions.as_ref().is_none_or(|it| it.is_authority && !it.forbids_signing_certificates)
    }

    pub(crate) fn names(&self) -> &[Name<'a>] {
        self.extensions.as_ref().map_or(&[], |extensions| &extensions.names)
    }
}

impl<'a> Extensions<'a> {
    fn parse(der: &'a [u8]) -> Option<Self> {
        let mut extensions = Self::default();
        let mut seen = HashSet::new();
        for extension in sequence(der)? {
            let (id, is_critical, value) = match *elements(extension.content(SEQUENCE)?)? {
                [id, value] => (id, false, value),
                [id, critical, value] => (id, critical.boolean()?, value),
                _ => return None,
            };
            let id = id.content(OBJECT_IDENTIFIER)?;
            if !seen.insert(id) {
                return None;
            }
            let is_known = extensions.read(id, value.content(OCTET_STRING)?)?;
            extensions.has_unknown_critical |= is_critical && !is_known;
        }
        Some(extensions)
    }

    /// Returns whether all of the extension is understood.
    fn read(&mut self, id: &[u8], der: &'a [u8]) -> Option<bool> {
        match id {
            BASIC_CONSTRAINTS => {
                let fields = sequence(der)?;
                let (is_authority, rest) = match &*fields {
                    [flag, rest @ ..] if flag.tag == BOOLEAN => (flag.boolean()?, rest),
                    all => (false, all),
                };
                self.is_authority = is_authority;
                self.path_length = match rest {
                    [] => None,
                    [length] => Some(u32::from_der(length.der).ok()?),
                    _ => return None,
                };
            }
            KEY_USAGE => {
                let (_unused_bits, usages) = single(der)?.content(BIT_STRING)?.split_first()?;
                self.forbids_signing_certificates = usages.first().is_some_and(|first| first & KEY_CERT_SIGN == 0);
            }
            EXTENDED_KEY_USAGE => {
                let purposes = sequence(der)?;
                let allows = |purpose: &Element<'_>| matches!(purpose.value, SERVER_AUTH | ANY_PURPOSE);
                self.forbids_servers = !purposes.is_empty() && !purposes.iter().any(allows);
            }
            SUBJECT_ALT_NAME => self.names = sequence(der)?.into_iter().filter_map(Element::name).collect(),
            NAME_CONSTRAINTS => return self.read_name_constraints(der),
            // Revocation is not checked. Policies restrict nothing without policy constraints, which count as unknown.
            CRL_DISTRIBUTION_POINTS | CERTIFICATE_POLICIES | POLICY_MAPPINGS | INHIBIT_ANY_POLICY => {}
            _ => return Some(false),
        }
        Some(true)
    }

    fn read_name_constraints(&mut self, der: &'a [u8]) -> Option<bool> {
        let mut is_known = true;
        for subtrees in sequence(der)? {
            let constraints = match subtrees.tag {
                PERMITTED => &mut self.permitted,
                EXCLUDED => &mut self.excluded,
                _ => return None,
            };
            for subtree in elements(subtrees.value)? {
                let base = *elements(subtree.content(SEQUENCE)?)?.first()?;
                match base.name() {
                    Some(Name::Address(network)) if !matches!(network.len(), 8 | 32) => return None,
                    Some(name) => constraints.push(name),
                    // Names of these two kinds identify no server, so their constraints need no check.
                    None => is_known &= matches!(base.tag, EMAIL_ADDRESS | URI),
                }
            }
        }
        Some(is_known)
    }
}

/// The modulus and the exponent of an RSA public key (RFC 8017 §A.1.1), without leading zeros.
pub(crate) fn rsa_key(der: &[u8]) -> Option<[&[u8]; 2]> {
    let [modulus, exponent] = single(der)?.fields()?.map(|number| {
        let bytes = number.content(INTEGER)?;
        Some(&bytes[bytes.iter().position(|byte| *byte != 0)?..])
    });
    Some([modulus?, exponent?])
}

/// One value of DER.
#[derive(Clone, Copy)]
struct Element<'a> {
    tag: u8,
    value: &'a [u8],
    /// With tag and length.
    der: &'a [u8],
}

fn elements(der: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut reader = SliceReader::new(der).ok()?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(single(reader.tlv_bytes().ok()?)?);
    }
    Some(elements)
}

fn single(der: &[u8]) -> Option<Element<'_>> {
    Some(Element { tag: *der.first()?, value: AnyRef::from_der(der).ok()?.value(), der })
}

fn sequence(der: &[u8]) -> Option<Vec<Element<'_>>> {
    elements(single(der)?.content(SEQUENCE)?)
}

impl<'a> Element<'a> {
    fn content(self, tag: u8) -> Option<&'a [u8]> {
        (self.tag == tag).then_some(self.value)
    }

    fn fields<const N: usize>(self) -> Option<[Self; N]> {
        elements(self.content(SEQUENCE)?)?.try_into().ok()
    }

    fn boolean(self) -> Option<bool> {
        bool::from_der(self.der).ok()
    }

    /// A bit string without unused bits.
    fn bytes(self) -> Option<&'a [u8]> {
        self.content(BIT_STRING)?.strip_prefix(&[0])
    }

    /// Times before 1970 count as 1970. Go programs write the year 1 if no time is set.
    fn time(self) -> Option<Duration> {
        let is_before_1970 = match self.tag {
            UTC_TIME => matches!(self.value, [b'5' | b'6', ..]),
            GENERALIZED_TIME => self.value < &b"1970"[..],
            _ => return None,
        };
        if is_before_1970 { Some(Duration::ZERO) } else { Some(Time::from_der(self.der).ok()?.to_unix_duration()) }
    }

    fn name(self) -> Option<Name<'a>> {
        match self.tag {
            DNS_NAME => Some(Name::Dns(self.value)),
            IP_ADDRESS => Some(Name::Address(self.value)),
            _ => None,
        }
    }
}
