//! The macro that turns the rows of `table.rs` into code.

/// Generates `Message` and its methods, and a module for each section of the table. The module has:
///
/// * a constant with the number of each kind, and `NUMBERS`, the list of them;
/// * the macro `any!()`, a pattern that matches the section's messages. Encoders and handlers use it in place of a
///   wildcard for the other sections, so a message without an arm does not compile.
macro_rules! messages {
    ($([$section:ident] $(
        $(#[$doc:meta])* $variant:ident
        $(($value:ident: $value_type:ty))?
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty,)+ })?
        = $kind:ident($number:literal) $(| $other_kind:ident($other_number:literal))*, $audience:expr, $durability:expr;
    )+)+) => {
        /// A message between two nodes.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Message<'a> {
            $($($(#[$doc])* $variant $(($value_type))? $({ $($(#[$field_doc])* $field: $type,)+ })?,)+)+
        }

        $(#[deny(dead_code, reason = "a number that is never used belongs to a message without a decoder")]
        pub(crate) mod $section {
            $(
                pub(in crate::bus) const $kind: u16 = $number;
                $(pub(in crate::bus) const $other_kind: u16 = $other_number;)*
            )+
            pub(in crate::bus) const NUMBERS: &[u16] = &[$($number, $($other_number,)*)+];

            macro_rules! any {
                () => { $(Message::$variant { .. })|+ };
            }
            pub(crate) use any;
        })+

        #[cfg(test)]
        impl Message<'static> {
            /// Returns one message of each row. Its lists are empty.
            pub(crate) fn samples() -> Vec<Message<'static>> {
                use super::sample::Sample;
                vec![$($(Message::$variant $((<$value_type>::sample()))? $({ $($field: Sample::sample(),)+ })?,)+)+]
            }
        }

        #[allow(unused_variables, reason = "a row may use its fields")]
        impl Message<'_> {
            /// Returns the message's name in the protocol, for display.
            pub const fn name(&self) -> &'static str {
                if let Message::Notice { notice, .. } = self {
                    return notice.name();
                }
                match self { $($(Message::$variant { .. } => stringify!($kind),)+)+ }
            }

            /// Returns the message's number in its encoding.
            pub(in crate::bus) fn kind(&self) -> u16 {
                if let Message::Notice { notice, .. } = self {
                    return notice.kind();
                }
                match self { $($(Message::$variant { .. } => $number,)+)+ }
            }

            /// Returns the peers that understand the message.
            pub const fn audience(&self) -> Audience {
                match self { $($(Message::$variant { .. } => $audience,)+)+ }
            }

            /// Returns what must be stored before the message is sent.
            #[inline]
            pub fn durability(&self) -> Durability {
                match self { $($(Message::$variant { $($($field,)+)? .. } => $durability,)+)+ }
            }

            /// Returns an owned copy.
            pub fn to_static(&self) -> Message<'static> {
                match self {
                    $($(Message::$variant $(($value))? $({ $($field,)+ })? => {
                        Message::$variant $((ToStatic::to_static($value)))? $({ $($field: ToStatic::to_static($field),)+ })?
                    })+)+
                }
            }
        }
    };
}
pub(super) use messages;
