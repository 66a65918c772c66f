//! Detects secrets that are embedded in a longer text, such as a password read from a file. The file may contain more
//! than intended: an environment file, the login of `roadstead login`, or Docker's credentials.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const ENCODINGS: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&alphabet::STANDARD, LENIENT), GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT)];

/// Returns the text itself, followed by the decoded form of each word in it that is base64 and decodes to valid UTF-8.
pub fn texts(text: &str) -> Vec<String> {
    let words = text.split(|char: char| !char.is_ascii_alphanumeric() && !"+/-_".contains(char));
    // Words of fewer than 16 characters are too short to encode a secret.
    let words = words.filter(|word| word.len() >= 16);
    let decoded = words.flat_map(|word| ENCODINGS.iter().filter_map(move |encoding| encoding.decode(word).ok()));
    std::iter::once(text.to_owned()).chain(decoded.filter_map(|bytes| String::from_utf8(bytes).ok())).collect()
}

/// Whether `is_secret` accepts any word of the text, also after base64 decoding. This is for secrets of which only a
/// hash is known, so that a substring search is impossible.
pub fn any_part(text: &str, is_secret: impl Fn(&str) -> bool) -> bool {
    texts(text).iter().any(|text| {
        let parts = |separators: &'static str| {
            text.split(move |char: char| char.is_whitespace() || !char.is_ascii_graphic() || separators.contains(char))
        };
        // The text is split with several sets of separators, because a token that an operator has chosen may itself
        // contain any of these characters.
        ["", "\"',;", "\"',;=", "\"',;=:{}[]()<>@"].into_iter().flat_map(parts).any(&is_secret)
    })
}

/// Whether the text contains a known secret.
pub fn has_secret(text: &str, secret: &str) -> bool {
    !secret.is_empty() && texts(text).iter().any(|text| text.contains(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_in_files_with_more() {
        let secret = "rst_0123456789abcdef0123";
        let pair = base64::engine::general_purpose::STANDARD.encode(format!("token:{secret}"));
        for text in [
            secret.to_owned(),
            format!("ROADSTEAD_TOKEN={secret}"),
            format!("key: '{secret}'"),
            format!(r#"{{"url":"https://a.example","token":"{secret}"}}"#),
            format!(r#"{{"auths":{{"a.example":{{"auth":"{pair}"}}}}}}"#),
        ] {
            assert!(any_part(&text, |part| part == secret) && has_secret(&text, secret), "{text}");
        }
        assert!(!any_part("hunter2", |part| part == secret) && !has_secret("hunter2", secret));
    }
}
