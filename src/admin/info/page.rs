//! Builds the text of INFO, one section and one field at a time.

use std::fmt::{Display, Write};

/// The text so far.
#[derive(Default)]
pub(super) struct Page {
    pub(super) text: String,
    /// Whether the client has asked for the current section by its name.
    pub(super) is_section_named: bool,
}

impl Page {
    pub(super) fn section(&mut self, title: &str) {
        if !self.text.is_empty() {
            self.text.push_str("\r\n");
        }
        self.text.extend(["# ", title, "\r\n"]);
    }

    pub(super) fn field(&mut self, name: &str, value: impl Display) {
        self.line(format_args!("{name}:{value}"));
    }

    pub(super) fn flag(&mut self, name: &str, value: bool) {
        self.field(name, u8::from(value));
    }

    /// Appends a field whose value is `ok` or `err`.
    pub(super) fn status(&mut self, name: &str, failed: bool) {
        self.field(name, if failed { "err" } else { "ok" });
    }

    /// Appends a duration in seconds, or -1 if there is none.
    pub(super) fn secs(&mut self, name: &str, secs: Option<u64>) {
        match secs {
            Some(secs) => self.field(name, secs),
            None => self.field(name, -1),
        }
    }

    /// Appends a line, replacing `#` and control characters by `?`. A value such as a path could otherwise end the line
    /// or start a section.
    pub(super) fn line(&mut self, line: impl Display) {
        let start = self.text.len();
        write!(self.text, "{line}").expect("a String takes everything");
        let unfit = |c: char| c == '#' || c.is_control();
        if self.text[start..].contains(unfit) {
            let fit = self.text[start..].replace(unfit, "?");
            self.text.truncate(start);
            self.text.push_str(&fit);
        }
        self.text.push_str("\r\n");
    }
}
