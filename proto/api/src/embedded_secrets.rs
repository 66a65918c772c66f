//! Detects Roadstead's own secrets inside a longer text, so that they are not sent to another server by mistake. For
//! example, a user may name the wrong file as an upstream's password file, such as an environment file or Docker's
//! credentials.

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

    let mut texts = vec![text.to_owned()];
    // Words of fewer than 16 characters are too short to encode a secret.
    for word in words.filter(|word| word.len() >= 16) {
        for encoding in &ENCODINGS {
            if let Ok(bytes) = encoding.decode(word)
                && let Ok(decoded) = String::from_utf8(bytes)
            {
                texts.push(decoded);
            }
        }
    }
    texts
}

/// Whether `is_secret` returns `true` for any word of the text. Base64 words are also checked in decoded form. Use this
/// function if only the hash of a secret is known, which rules out a substring search.
pub fn any_part(text: &str, is_secret: impl Fn(&str) -> bool) -> bool {
    texts(text).iter().any(|text| {
        let parts = |separators: &'static str| {
            text.split(move |char: char| char.is_whitespace() || !char.is_ascii_graphic() || separators.contains(char))
        };
        // Punctuation may either surround a token or be part of it, because operators can choose their own tokens. So
        // the text is split four times, each time at more characters.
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
