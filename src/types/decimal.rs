//! Exact comparison of decimal numbers of any length, for the conditions of filters.

use std::cmp::Ordering;

/// A number without leading or trailing zeros. Zero has no digits and no sign.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Decimal<'a> {
    is_negative: bool,
    whole: &'a [u8],
    fraction: &'a [u8],
}

impl<'a> Decimal<'a> {
    /// Parses digits with an optional sign and decimal point. Rejects words such as `inf` and `1e5`, which
    /// may be names.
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
        // Without leading zeros, the longer whole part is the greater. Digits then compare as text.
        let by_magnitude = (self.whole.len(), self.whole, self.fraction).cmp(&(
            other.whole.len(),
            other.whole,
            other.fraction,
        ));
        let by_sign = other.is_negative.cmp(&self.is_negative);
        by_sign.then(if self.is_negative { by_magnitude.reverse() } else { by_magnitude })
    }
}

/// Numbers with a larger exponent are compared as text. It covers all 64-bit floats.
const MAX_EXPONENT: u16 = 400;

/// Expands an exponent: `1.5e3` becomes `1500`. Returns `None` for anything but a number with an exponent.
pub(super) fn without_exponent(number: &[u8]) -> Option<String> {
    let (mantissa, exponent) = str::from_utf8(number).ok()?.split_once(['e', 'E'])?;
    Decimal::parse(mantissa.as_bytes())?;
    let mantissa = mantissa.trim_start_matches('+');
    let exponent = exponent.parse::<i16>().ok().filter(|exponent| exponent.unsigned_abs() <= MAX_EXPONENT)?;
    let (sign, mantissa) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let zeros = "0".repeat(exponent.unsigned_abs().into());
    // Pad with zeros on the side to which the decimal point moves. `point` is its new position in `digits`.
    let (digits, point) = match exponent {
        ..0 => (format!("{zeros}{whole}{fraction}"), whole.len()),
        0.. => (format!("{whole}{fraction}{zeros}"), whole.len() + zeros.len()),
    };
    let (whole, fraction) = (digits[..point].trim_start_matches('0'), digits[point..].trim_end_matches('0'));
    let zero = if whole.is_empty() { "0" } else { "" };
    let dot = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{zero}{whole}{dot}{fraction}"))
}
