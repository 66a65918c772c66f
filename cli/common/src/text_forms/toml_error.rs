//! Describes an error in a TOML file without the text of its line, which may contain a misplaced password.

/// The number of the line, from 1, and a message. The parser's message for a duplicate key lacks the key.
pub fn toml_error(text: &str, error: &toml::de::Error) -> (usize, String) {
    let span = error.span().unwrap_or_default();
    let line = text.get(..span.start).unwrap_or_default().matches('\n').count() + 1;
    let message = error.message().trim().replace('\n', "; ");

    if message == "duplicate key"
        && let Some(key) = text.get(span)
    {
        return (line, format!("the key `{key}` is already set; change the earlier value, and remove this line"));
    }
    (line, message)
}
