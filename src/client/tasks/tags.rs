//! Tells the tag of a struct with `#[serde(tag)]` from an unknown field.
//!
//! Serde writes such a tag as a field whose value is the struct's name, and ignores it when reading. Only the
//! deserializer learns that name, so this one wraps each level of the real one.

use std::cell::RefCell;
use std::fmt;

use serde::de::{self, Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};
use serde_json::value::RawValue;

/// Returns whether it is a tag, for each value that `T` ignores, in the order of the text.
pub(super) fn among_ignored<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<Vec<bool>> {
    let are_tags = RefCell::default();
    let scope = Scope { name: None, are_tags: &are_tags };
    T::deserialize(Wrapped(&mut serde_json::Deserializer::from_slice(json), scope))?;
    Ok(are_tags.into_inner())
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    /// The name of the innermost struct.
    name: Option<&'static str>,
    are_tags: &'a RefCell<Vec<bool>>,
}

/// A deserializer, visitor, seed or accessor that passes the scope on to the next one.
struct Wrapped<'a, Inner>(Inner, Scope<'a>);

/// Defines methods whose last argument is a visitor.
macro_rules! with_visitor {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {
        $(fn $method<V: Visitor<'de>>(self, $($argument: $kind,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* Wrapped(visitor, self.1))
        })*
    };
}

type Names = &'static [&'static str];

impl<'de, Inner: Deserializer<'de>> Deserializer<'de> for Wrapped<'_, Inner> {
    type Error = Inner::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.0.deserialize_struct(name, fields, Wrapped(visitor, Scope { name: Some(name), ..self.1 }))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let text = serde_json::from_str::<String>(<&RawValue>::deserialize(self.0)?.get());
        self.1.are_tags.borrow_mut().push(text.is_ok_and(|text| Some(&*text) == self.1.name));
        visitor.visit_unit()
    }

    with_visitor! {
        deserialize_any() deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf() deserialize_identifier()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map() deserialize_tuple(len: usize)
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, len: usize) deserialize_enum(name: &'static str, variants: Names)
    }
}

/// Defines the visits of values without parts.
macro_rules! scalars {
    ($($method:ident($($value:ident: $kind:ty)?))*) => {
        $(fn $method<E: de::Error>(self $(, $value: $kind)?) -> Result<Self::Value, E> { self.0.$method($($value)?) })*
    };
}

/// Defines methods that read the parts of a value.
macro_rules! with_parts {
    ($($method:ident($kind:ident))*) => {
        $(fn $method<P: de::$kind<'de>>(self, parts: P) -> Result<Self::Value, P::Error> {
            self.0.$method(Wrapped(parts, self.1))
        })*
    };
}

impl<'de, Inner: Visitor<'de>> Visitor<'de> for Wrapped<'_, Inner> {
    type Value = Inner::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    // These are the visits that serde_json makes.
    scalars! {
        visit_bool(value: bool) visit_i64(value: i64) visit_i128(value: i128) visit_u64(value: u64)
        visit_u128(value: u128) visit_f64(value: f64) visit_none() visit_unit()
        visit_str(value: &str) visit_borrowed_str(value: &'de str) visit_string(value: String)
        visit_bytes(value: &[u8]) visit_borrowed_bytes(value: &'de [u8])
    }
    with_parts! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, Inner: DeserializeSeed<'de>> DeserializeSeed<'de> for Wrapped<'_, Inner> {
    type Value = Inner::Value;

    with_parts! { deserialize(Deserializer) }
}

impl<'de, Inner: de::SeqAccess<'de>> de::SeqAccess<'de> for Wrapped<'_, Inner> {
    type Error = Inner::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        self.0.next_element_seed(Wrapped(seed, self.1))
    }
}

impl<'de, Inner: de::MapAccess<'de>> de::MapAccess<'de> for Wrapped<'_, Inner> {
    type Error = Inner::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Self::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Self::Error> {
        self.0.next_value_seed(Wrapped(seed, self.1))
    }
}

impl<'a, 'de, Inner: de::EnumAccess<'de>> de::EnumAccess<'de> for Wrapped<'a, Inner> {
    type Error = Inner::Error;
    type Variant = Wrapped<'a, Inner::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), Self::Error> {
        let (value, variant) = self.0.variant_seed(seed)?;
        Ok((value, Wrapped(variant, self.1)))
    }
}

impl<'de, Inner: de::VariantAccess<'de>> de::VariantAccess<'de> for Wrapped<'_, Inner> {
    type Error = Inner::Error;

    fn unit_variant(self) -> Result<(), Self::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Self::Error> {
        self.0.newtype_variant_seed(Wrapped(seed, self.1))
    }

    with_visitor! { tuple_variant(len: usize) struct_variant(fields: Names) }
}
