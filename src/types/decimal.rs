//! Exact comparison of decimal numbers of any length.

use std::cmp::Ordering;

/// A number without leading or trailing zeros. Zero has no digits and no sign.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Decimal<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
}

impl<'a> Decimal<'a> {
    /// Digits with an optional sign and point. Words such as `inf` and `1e5` are no numbers, since they may be names.
    pub(super) fn parse(text: &'a [u8]) -> Option<Decimal<'a>> {
        let unsigned = text.strip_prefix(b"-").or_else(|| text.strip_prefix(b"+")).unwrap_or(text);
        let mut parts = unsigned.splitn(2, |byte| *byte == b'.');
        let (mut whole, mut fraction) = (parts.next()?, parts.next().unwrap_or_default());
        if whole.len() + fraction.len() == 0 || !whole.iter().chain(fraction).all(u8::is_ascii_digit) {
            return None;
        }
        while let [b'0', rest @ ..] = whole {
            whole = rest;
        }
        while let [rest @ .., b'0'] = fraction {
            fraction = rest;
        }
        Some(Decimal { is_negative: text[0] == b'-' && whole.len() + fraction.len() > 0, whole, fraction })
    }

    pub(super) fn compare(self, other: Decimal<'_>) -> Ordering {
        let by_magnitude = (self.whole.len(), self.whole, self.fraction).cmp(&(
            other.whole.len(),
            other.whole,
            other.fraction,
        ));
        let by_sign = other.is_negative.cmp(&self.is_negative);
        by_sign.then(if self.is_negative { by_magnitude.reverse() } else { by_magnitude })
    }
}
