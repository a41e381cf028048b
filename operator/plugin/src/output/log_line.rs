//! Formats a line of a log, so that it cannot control the terminal.

use std::fmt::Write as _;

use console::AnsiCodeIterator;
use sidecar_data::log::{Kind, Record};
use sidecar_util::escape;

const RESET: &str = "\x1b[0m";

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogStyle {
    pub(crate) has_timestamps: bool,
    pub(crate) has_colours: bool,
}

impl LogStyle {
    /// Appends a record to `text`, without a line break.
    pub(crate) fn write(self, text: &mut String, record: &Record<'_>) {
        let line = String::from_utf8_lossy(record.text);
        if self.has_timestamps {
            write!(text, "{:.9} ", record.time).expect("a string takes any text");
        }
        if record.kind == Kind::Note {
            write!(text, "--- {}: {} ---", super::exact_time(record.time), escape::line(&line))
                .expect("a string takes any text");
            return;
        }
        if record.text.iter().all(|byte| (b' '..=b'~').contains(byte)) {
            text.push_str(&line);
            return;
        }

        // A progress bar redraws its line after a carriage return. Keep only the last state, as a terminal would.
        let last_state = line.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default().replace('\t', "    ");
        let mut is_coloured = false;
        for (part, is_code) in AnsiCodeIterator::new(&last_state) {
            if !is_code && part.contains(escape::is_unsafe) {
                text.push_str(&escape::line(part));
            } else if !is_code {
                text.push_str(part);
            } else if self.has_colours && is_colour(part) {
                text.push_str(part);
                is_coloured = part != RESET;
            }
        }
        if is_coloured {
            text.push_str(RESET);
        }
    }

    pub(crate) fn format(self, record: &Record<'_>) -> String {
        let mut text = String::new();
        self.write(&mut text, record);
        text
    }
}

/// Returns whether adjacent escape sequences only select colours and font styles.
fn is_colour(codes: &str) -> bool {
    let is_parameters = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b';');
    let is_one =
        |code: &str| code.strip_prefix("\x1b[").and_then(|rest| rest.strip_suffix('m')).is_some_and(is_parameters);
    codes.split_inclusive('m').all(is_one)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn line_keeps_its_text_and_colours_but_not_its_control_over_the_terminal() {
        let format = |has_colours, text: &str| {
            let record = Record { time: Timestamp::UNIX_EPOCH, kind: Kind::Output, text: text.as_bytes() };
            LogStyle { has_colours, has_timestamps: false }.format(&record)
        };
        let line = "10%\r\x1b[32m90%\x1b[0m\tdöne \x1b]0;title\x07\x08\x1b[2J\r";
        assert_eq!(format(false, line), r"90%    döne \u{8}");
        assert_eq!(format(true, line), "\x1b[32m90%\x1b[0m    döne \\u{8}");
        assert_eq!(format(true, "\x1b[1m\x1b[31mleft open"), "\x1b[1m\x1b[31mleft open\x1b[0m");
    }
}
