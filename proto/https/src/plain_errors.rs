//! Rewrites the errors of the HTTP and TLS libraries for operators.

/// Replacements in error texts, applied in order. The libraries add some prefixes that say nothing about the cause. An
/// empty replacement removes such a prefix.
const REPLACEMENTS: [(&str, &str); 18] = [
    ("transport error: ", ""),
    ("HTTP error: ", ""),
    ("Server returned non-2xx status code: ", ""),
    ("error sending request: ", ""),
    ("client error (Connect): ", ""),
    ("client error (SendRequest): ", ""),
    ("client error (Canceled): ", ""),
    ("tcp connect error: ", ""),
    ("dns error: ", ""),
    ("error resolving DNS: ", ""),
    ("other error: ", ""),
    ("error decoding response body: ", ""),
    ("request or response body error: ", ""),
    ("failed to lookup address information", "the host name cannot be resolved"),
    (
        "received corrupt message of type InvalidContentType",
        "the server responded without TLS: if it uses plain HTTP, begin its URL with http://",
    ),
    ("certificate: UnknownIssuer", "certificate: it is not signed by a trusted CA"),
    ("certificate: BadSignature", "certificate: its signature is wrong"),
    ("invalid peer certificate", "its certificate is not accepted"),
];

/// Rewrites the error text of a failed connection in plain words. Text that is not recognised stays unchanged.
pub fn plain_error(error: &str) -> String {
    let text = REPLACEMENTS.iter().fold(error.to_owned(), |text, (from, to)| text.replace(from, to));
    let text = text.split_once(" (os error ").map_or(text.as_str(), |(before, _)| before);

    let tls_failure = text.split_once("received fatal alert: ").or_else(|| text.split_once("peer is incompatible: "));
    let text = match tls_failure {
        Some((_, name)) => format!("the TLS handshake failed:{}", name.chars().map(spaced).collect::<String>()),
        None => text.to_owned(),
    };
    text.replace("unknown c a", "unknown CA")
}

/// Replaces a capital letter by a space and its lower-case form. Applied to each letter, this splits a name such as
/// `CertificateRequired` into words.
fn spaced(letter: char) -> String {
    if letter.is_ascii_uppercase() { format!(" {}", letter.to_ascii_lowercase()) } else { letter.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cause_is_left() {
        for (cause, expected) in [
            ("tcp connect error: Connection refused (os error 111)", "Connection refused"),
            ("received fatal alert: CertificateRequired", "the TLS handshake failed: certificate required"),
            ("received fatal alert: UnknownCA", "the TLS handshake failed: unknown CA"),
            ("something new", "something new"),
        ] {
            assert_eq!(plain_error(&format!("error sending request: client error (Connect): {cause}")), expected);
        }
    }
}
