//! The tables that say what an error response means. Apart from each table's last row, no two rows give the same
//! response different meanings, so their order does not matter.

use http::StatusCode;

use crate::error::MissKind::{self, Denied, Forbidden, NotFound, TokenDenied};

/// Words with which a message names a rate limit. Each has a space, so that a quoted repository name never matches.
const LIMIT_WORDS: [&str; 3] = ["rate limit", "rate exceeded", "too many requests"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    Miss(MissKind),
    /// Nothing may be concluded about the content.
    Fault,
}

/// What the body of an error response says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Code {
    /// It is a web page.
    Page,
    /// It is not an error of the distribution API.
    None,
    Limit,
    UnknownName,
    UnknownContent,
    /// The name cannot exist at this registry. For example, Artifact Registry requires three segments, and Harbor two.
    Invalid,
    /// The account may not read the repository.
    Denied,
    Unauthorized,
    /// It is another error of the distribution API.
    Other,
}

impl Code {
    /// `is_of_api` says whether the body has the format of the distribution API. Any proxy can send a code.
    pub(super) fn of(codes: &[String], message: &str, is_of_api: bool) -> Self {
        let message = message.to_ascii_lowercase();
        // GHCR's secondary rate limit has the code `DENIED`.
        if LIMIT_WORDS.iter().any(|words| message.contains(words)) {
            return Self::Limit;
        }
        if !is_of_api {
            return Self::None;
        }
        // Harbor has no code for this.
        if message.contains("invalid repository name") {
            return Self::Invalid;
        }
        codes.iter().find_map(|code| Self::named(code)).unwrap_or(Self::Other)
    }

    fn named(code: &str) -> Option<Self> {
        match code {
            "TOOMANYREQUESTS" => Some(Self::Limit),
            "NAME_UNKNOWN" => Some(Self::UnknownName),
            "MANIFEST_UNKNOWN" | "BLOB_UNKNOWN" | "NOT_FOUND" => Some(Self::UnknownContent),
            "NAME_INVALID" | "TAG_INVALID" | "DIGEST_INVALID" => Some(Self::Invalid),
            // Chainguard uses `FORBIDDEN` for an image that is not in the organisation's catalogue.
            "DENIED" | "FORBIDDEN" => Some(Self::Denied),
            "UNAUTHORIZED" => Some(Self::Unauthorized),
            _ => None,
        }
    }
}

/// What the headers of an error response say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Header {
    None,
    Challenge,
    /// An outdated token has already been replaced, so the registry has rejected a new one. That says nothing about the
    /// repository.
    InvalidToken,
    RetryAfter,
}

/// A pattern for the bodies that a registry may send with a miss.
macro_rules! plain {
    () => {
        Code::None | Code::Other | Code::Denied | Code::Unauthorized | name_error!()
    };
}

/// A pattern for the bodies that say that the name is unknown or impossible.
macro_rules! name_error {
    () => {
        Code::UnknownName | Code::UnknownContent | Code::Invalid
    };
}

/// A pattern for the bodies that deny access. Artifactory says `UNAUTHORIZED` to an account that is signed in.
macro_rules! denial {
    () => {
        Code::Denied | Code::Unauthorized
    };
}

pub(super) fn is_limit(status: StatusCode, code: Code) -> bool {
    matches!((status.as_u16(), code), (429, _) | (400 | 403, Code::Limit))
}

/// The meaning of a response to a request for a manifest, a blob or a list.
#[rustfmt::skip]
pub(super) fn at_repository(status: StatusCode, code: Code, header: Header, signed_in: bool) -> Meaning {
    Meaning::Miss(match (status.as_u16(), code, header, signed_in) {
        (400,       name_error!(), Header::None | Header::RetryAfter, _)     => NotFound,
        (401,       plain!(),      Header::Challenge,                 _)     => Denied,
        (401,       Code::Denied,  Header::None | Header::RetryAfter, _)     => Denied,
        (403,       denial!(),     Header::None | Header::RetryAfter, false) => Denied,
        (403,       denial!(),     Header::None | Header::RetryAfter, true)  => Forbidden,
        (404 | 410, plain!(),      Header::None,                      _)     => NotFound,
        _ => return Meaning::Fault,
    })
}

/// The meaning of a response of a token endpoint, provided that the password is right.
#[rustfmt::skip]
pub(super) fn at_token_endpoint(status: StatusCode, code: Code, signed_in: bool) -> Meaning {
    let rejected = if signed_in { Denied } else { TokenDenied };
    let withdrawn = if signed_in { Forbidden } else { TokenDenied };

    Meaning::Miss(match (status.as_u16(), code) {
        (400, name_error!())                        => NotFound,
        (400, denial!() | Code::Other)              => rejected,
        (401, _) if !signed_in                      => TokenDenied,
        (403, denial!() | name_error!())            => withdrawn,
        (403, Code::Other)                          => rejected,
        (404, Code::UnknownName)                    => NotFound,
        (404, denial!() | Code::Other)              => rejected,
        (404, Code::UnknownContent | Code::Invalid) => rejected,
        // 408 is a timeout, 429 is a limit, and 412 and 451 are the denials of a policy.
        (
            401 | 402 | 405..=407 | 409..=411 | 413..=428 | 430..=450 | 452..=499,
            denial!() | Code::Other | name_error!(),
        ) => rejected,
        _ => return Meaning::Fault,
    })
}
