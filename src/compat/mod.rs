//! The released Rust API, as a facade over the core.
//!
//! Programs may match released enums exhaustively and construct released structs, so neither can gain a member. The
//! types that the *core* (the server's own code) must be able to extend are therefore repeated here as they were
//! released, and converted at the boundary. Modules such as `engine` re-export these copies, and keep the core's types
//! in `internal`. The server never runs this code. `docs/internals/engine.md` defines the engine's terms, such as
//! driver and step.
//!
//! The unit tests are built without this module and its re-exports, so core code that uses a released type does not compile.

pub(crate) mod acl;
pub(crate) mod admin;
pub(crate) mod bus;
pub(crate) mod command;
pub(crate) mod engine;
pub mod spill;

/// A conversion between a released type and the core's. Unlike `From`, it stays out of the public API.
trait Convert<T> {
    fn convert(self) -> T;
}

/// Types that the facade and the core share convert to themselves.
impl<T> Convert<T> for T {
    fn convert(self) -> T {
        self
    }
}

/// Declares a released enum, and its conversion to the core's enum with the same variants.
///
/// After `;` follow the values of the fields that the core has added to a variant. `from_core` adds the
/// opposite conversion, with match arms for the variants that only the core has.
///
/// A tuple variant names its field, as in `Int(value: i64)`, so that the conversions can bind it. The first
/// rule is the entry point. It calls `@declare` for the enum and the conversion to the core, and `@from_core`
/// for the way back, which generates nothing without a `from_core` block.
///
/// `question as request_id: u64` declares a released field that has another name in the core.
macro_rules! released_enum {
    (
        $(#[$meta:meta])* pub enum $name:ident $(<$life:lifetime>)? = $core:ident $rows:tt
        $(from_core -> $target:ty { $($arms:tt)* })?
    ) => {
        released_enum!(@declare [$(#[$meta])*] $name [$($life)?] $core $rows);
        released_enum!(@from_core $name [$($life)?] $core $rows $($target { $($arms)* })?);
    };
    (@declare [$($meta:tt)*] $name:ident [$($life:lifetime)?] $core:ident {$(
        $(#[$doc:meta])* $variant:ident
        $(($value:ident: $value_type:ty $(; $default:expr)*))?
        $({ $($field:ident $(as $core_field:ident)?: $type:ty),+ $(; $added:ident: $added_default:expr)* })?,
    )+}) => {
        $($meta)*
        #[allow(missing_docs, reason = "the variants' texts and the fields' names say it")]
        pub enum $name $(<$life>)? {
            $($(#[$doc])* $variant $(($value_type))? $({ $($field: $type),+ })?,)+
        }

        impl $(<$life>)? Convert<$core $(<$life>)?> for $name $(<$life>)? {
            fn convert(self) -> $core $(<$life>)? {
                match self {$(
                    Self::$variant $(($value))? $({ $($field),+ })? => {
                        $($(let $field = $field.convert();)+)?
                        $core::$variant
                            $(($value.convert() $(, $default)*))?
                            $({ $($($core_field:)? $field,)+ $($added: $added_default,)* })?
                    }
                )+}
            }
        }
    };
    (@from_core $name:ident $life:tt $core:ident $rows:tt) => {};
    (@from_core $name:ident [$($life:lifetime)?] $core:ident {$(
        $(#[$doc:meta])* $variant:ident
        $(($value:ident: $value_type:ty $(; $default:expr)*))?
        $({ $($field:ident $(as $core_field:ident)?: $type:ty),+ $(; $added:ident: $added_default:expr)* })?,
    )+} $target:ty { $($arms:tt)* }) => {
        impl $(<$life>)? Convert<$target> for $core $(<$life>)? {
            fn convert(self) -> $target {
                match self {
                    $(Self::$variant $(($value, ..))? $({ $($($core_field:)? $field,)+ .. })? => {
                        $name::$variant $(($value.convert()))? $({ $($field: $field.convert(),)+ })?.into()
                    })+
                    $($arms)*
                }
            }
        }
    };
}
use released_enum;
