//! Makes untrusted text, such as a file name or a log line, safe to print in a terminal.

/// Returns whether a character is unsafe to print: a control character, or one that changes the direction of text.
pub fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces each unsafe character, including a line break, with a visible escape sequence.
pub fn line(text: &str) -> String {
    text.chars().map(|c| if is_unsafe(c) { c.escape_default().to_string() } else { c.into() }).collect()
}

/// Like [`line()`], but keeps the line breaks.
pub fn lines(text: &str) -> String {
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// Escapes the unsafe characters in a JSON or YAML document, where quoted strings may contain them. The document still
/// parses to the same value.
pub fn document(text: &str) -> String {
    let escape = |c: char| if c != '\n' && is_unsafe(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    text.chars().map(escape).collect()
}
