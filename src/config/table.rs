//! The macro that turns the table of parameters into the typed configuration and its description.
//!
//! The table itself is in `parameters.rs`. A `Setting` names one parameter, and the type of each parameter
//! implements `Value`, which parses and formats it.

use std::fmt;

/// When a parameter may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Read once, when the server starts.
    AtStart,
    /// By CONFIG SET too.
    AtRunTime,
}

/// A group of parameters that belong together.
#[derive(Debug)]
#[cfg_attr(not(feature = "internals"), expect(dead_code))]
pub(super) struct Group {
    /// Its heading in `disque.conf`.
    pub(super) title: &'static str,
    /// Its parameters, in the order of `disque.conf`.
    pub(super) parameters: &'static [super::Setting],
}

/// A set of parameters.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct SettingSet(u128);

impl SettingSet {
    /// Adds `parameter`.
    pub fn insert(&mut self, parameter: super::Setting) {
        self.0 |= 1 << parameter as u32;
    }

    /// Whether `parameter` is in the set.
    pub fn contains(self, parameter: super::Setting) -> bool {
        self.0 & (1 << parameter as u32) != 0
    }
}

impl fmt::Debug for SettingSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(super::Setting::ALL.iter().filter(|p| self.contains(**p))).finish()
    }
}

/// Generates the configuration types from rows of this form:
///
/// ```text
/// /// What it is for. How to choose it.
/// Variant = "name-in-files", field: Type = default, AtStart, in 0..=9, check function;
/// ```
///
/// It produces the struct [`Configuration`](super::Configuration) with one field per row, the enum
/// [`Setting`](super::Setting) with one variant per row, and the functions that connect them. `in` and `check` are
/// optional.
macro_rules! parameters {
    ($(
        $title:literal {
            $(
                $(#[doc = $doc:literal])+
                $variant:ident = $name:literal, $field:ident: $type:ty = $default:expr, $change:ident
                $(, in $range:expr)? $(, check $check:path)? ;
            )+
        }
    )+) => {
        /// Everything an operator can choose. Start with [`Configuration::default`] or [`parse`](super::parse).
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Configuration {
            $($( $(#[doc = $doc])+ pub $field: $type, )+)+

            /// The parameters that an included file sets, even if a later line overrides them. CONFIG REWRITE must
            /// write these below the `include`, or the included file would win at the next start.
            pub set_by_includes: SettingSet,
        }

        impl Default for Configuration {
            fn default() -> Configuration {
                Configuration {
                    $($( $field: $default, )+)+
                    set_by_includes: SettingSet::default(),
                }
            }
        }

        /// The name of a parameter.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Setting {
            $($(
                #[doc = concat!("`", $name, "`")]
                $variant,
            )+)+
        }

        impl Setting {
            /// All parameters, in the order of `disque.conf`.
            pub const ALL: &[Setting] = &[$($( Setting::$variant, )+)+];

            /// All parameters, by subject.
            #[cfg(feature = "internals")]
            pub(super) const GROUPS: &[Group] =
                &[$( Group { title: $title, parameters: &[$( Setting::$variant, )+] }, )+];

            /// What it is called in files, on the command line and by CONFIG.
            pub const fn name(self) -> &'static str {
                match self {
                    $($( Setting::$variant => $name, )+)+
                }
            }

            /// Its purpose and how to choose a value, in lines. The first line defines it.
            pub const fn doc(self) -> &'static [&'static str] {
                match self {
                    $($( Setting::$variant => &[$($doc),+], )+)+
                }
            }

            /// When it may change.
            pub const fn change(self) -> Change {
                match self {
                    $($( Setting::$variant => Change::$change, )+)+
                }
            }

            /// Whether its value is made of several words.
            pub(super) const fn takes_many_words(self) -> bool {
                match self {
                    $($( Setting::$variant => <$type as Value>::MANY_WORDS, )+)+
                }
            }
        }

        impl Configuration {
            /// Parses `words` as the value of `parameter`. Changes nothing if they are not a valid value.
            pub(super) fn assign(&mut self, parameter: Setting, words: &[&[u8]]) -> Result<(), ValueError> {
                match parameter {
                    $($( Setting::$variant => {
                        let value = <$type as Value>::parse(words);
                        $( let value = value.map_err(|error| error.within(&$range)); )?
                        let value = value?;
                        $( check_range(&value, &$range)?; )?
                        $( $check(&value)?; )?
                        Value::replace(&mut self.$field, value);
                    } )+)+
                }
                Ok(())
            }

            /// The value of `parameter`, as CONFIG GET answers it.
            pub(super) fn show(&self, parameter: Setting) -> Vec<u8> {
                match parameter {
                    $($( Setting::$variant => Value::show(&self.$field), )+)+
                }
            }

            /// Whether `other` has another value for `parameter`.
            pub(crate) fn differs(&self, other: &Configuration, parameter: Setting) -> bool {
                match parameter {
                    $($( Setting::$variant => self.$field != other.$field, )+)+
                }
            }

            /// Takes the values of `parameters` from `other`.
            pub(crate) fn copy_settings(&mut self, other: &Configuration, parameters: SettingSet) {
                $($( if parameters.contains(Setting::$variant) {
                    self.$field.clone_from(&other.$field);
                } )+)+
            }

            /// The value of `parameter` as written in a file, or `None` if the line should be omitted.
            pub(super) fn write(&self, parameter: Setting) -> Option<Vec<u8>> {
                match parameter {
                    $($( Setting::$variant => Value::write(&self.$field), )+)+
                }
            }
        }
    };
}

pub(super) use parameters;
