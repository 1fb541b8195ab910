//! Merges an edit of the ACL file with a later change of the same user.
//!
//! A user's stored rules have four parts. The later change wins in the parts that it has touched, and the edit in the others. So
//! a command that grants a queue does not cancel a new password in the file. `revocation.rs` then takes away what the edit
//! has taken away.

/// The parts, in the order in which they are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    State,
    Passwords,
    Queues,
    Commands,
}

impl Part {
    const ALL: [Part; 4] = [Part::State, Part::Passwords, Part::Queues, Part::Commands];

    fn of(rule: &[u8]) -> Part {
        match rule {
            b"on" | b"off" => Part::State,
            b"nopass" | [b'#', ..] => Part::Passwords,
            [b'~' | b'%', ..] => Part::Queues,
            _ => Part::Commands,
        }
    }

    fn rules_in(self, rules: &[u8]) -> Vec<&[u8]> {
        rules.split(|byte| *byte == b' ').filter(|rule| Part::of(rule) == self).collect()
    }
}

/// Returns a user's rules if the file has changed them from `read` to `edited`, and a later change has made them `current`.
/// `None` stands for a user that does not exist.
pub(crate) fn merge_edit(
    read: Option<&[u8]>,
    edited: Option<&[u8]>,
    current: Option<&[u8]>,
) -> Option<Box<[u8]>> {
    // A change that has restored the earlier rules may have been meant to undo the edit.
    let Some((read, current)) = read.zip(current).filter(|(read, current)| read != current) else {
        return current.map(Box::from);
    };
    let is_untouched = |part: Part| part.rules_in(read) == part.rules_in(current);
    let Some(edited) = edited else {
        // With other passwords, the user has been created again.
        return (!is_untouched(Part::Passwords)).then(|| current.into());
    };
    let parts = Part::ALL.map(|part| part.rules_in(if is_untouched(part) { edited } else { current }));
    Some(parts.concat().join(&b' ').into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_parts_that_the_later_change_has_not_touched() {
        let read = "on #a ~q +@all";
        let table = [
            (read, "on #b ~q +@all", "on #a ~q %R~r +@all", "on #b ~q %R~r +@all"),
            (read, "on #b ~q +@all", "on #c ~q +@all", "on #c ~q +@all"),
            (read, "on #b ~q +@all", "off #a ~q +@all", "off #b ~q +@all"),
            (read, "off #a -@all +info", "on nopass ~q +@all", "off nopass -@all +info"),
            (read, "on #a #b ~q +@all", read, read),
            (read, "on #b ~q +@all", "", ""),
            (read, "", "on #a ~q ~r +@all", ""),
            (read, "", "on #c ~q +@all", "on #c ~q +@all"),
            ("", read, "on #c -@all", "on #c -@all"),
        ];
        let user = |rules: &'static str| Some(rules.as_bytes()).filter(|rules| !rules.is_empty());
        for (read, edited, current, merged) in table {
            let result = merge_edit(user(read), user(edited), user(current));
            assert_eq!(result.as_deref(), user(merged), "{edited:?} before {current:?}");
        }
    }
}
