//! Generates the struct, decoder and encoder of a message from a single declaration.
//!
//! [`Wire`] is implemented by every type that can appear in a message. `message!` implements it for
//! a struct from a list of fields. A field is declared as `name: Type [versions]`, followed by any
//! of these attributes, in any order and at most once each:
//!
//! - `[null versions]`: the versions in which the field is nullable.
//! - `[tag n]`: the field is a tagged field (KIP-482).
//! - `[or value]`: the default value, if it differs from the type's default.
//! - `[ignorable]`: the field is silently dropped in versions that do not have it. Without this
//!   attribute, a non-default value is an error in those versions.
//! - `[is Kind]`: the [`NameKind`] of a field with text, bytes or a topic id.
//!
//! Tagged fields must be declared in ascending tag order. Declarations are not recursive, so the
//! nesting depth is bounded.

use bytes::Bytes;
use ottla_base::ids::TopicId;

use crate::api::ApiKey;
use crate::error_code::ErrorCode;
use crate::names::{NameKind, NameVisitor};
use crate::primitive::{DecodeError, EncodeError, Source, WireContext, Writer};
use crate::value::{Records, Text};

/// A value that can appear in a message.
pub trait Wire: Sized {
    /// Returns the minimum encoded size of a value in the context `at`.
    fn min_bytes(at: WireContext) -> usize;
    /// Reads a value from `source`.
    fn read<S: Source>(source: &mut S, at: WireContext) -> Result<Self, DecodeError>;
    /// Writes the value.
    fn write(&self, writer: &mut Writer, at: WireContext) -> Result<(), EncodeError>;
    /// Returns whether the value is null.
    fn is_null(&self) -> bool {
        false
    }
    /// Sets the `throttle_time_ms` field, if the value has one in the given version.
    fn set_throttle(&mut self, _version: i16, _ms: i32) {}
    /// Returns the `throttle_time_ms` field, or 0 if the value has none.
    fn throttle_ms(&self) -> i32 {
        0
    }
    /// Passes the names in the value to `visitor`. `kind` is that of the field that holds the value.
    #[inline]
    fn visit_names(&mut self, _kind: NameKind, _visitor: &mut NameVisitor<'_>) {}
}

/// A type with a null encoding, so that an `Option` of it can also appear in messages.
pub trait Nullable: Sized {
    /// Returns the minimum encoded size of a value or null in the context `at`.
    fn nullable_min_bytes(at: WireContext) -> usize;
    /// Reads a value or null. Null is accepted only if `at` is nullable.
    fn read_nullable<S: Source>(
        source: &mut S,
        at: WireContext,
    ) -> Result<Option<Self>, DecodeError>;
    /// Writes the value, or null.
    fn write_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError>;
    /// Implements [`Wire::visit_names`].
    #[inline]
    fn visit_present(&mut self, _kind: NameKind, _visitor: &mut NameVisitor<'_>) {}
}

/// The declared properties of a message field, other than its type and default.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The field name, used in error messages.
    pub name: &'static str,
    /// The first and last version that have the field.
    pub versions: (i16, i16),
    /// The first and last version in which the field is nullable.
    pub null: Option<(i16, i16)>,
    /// The tag of a tagged field.
    pub tag: Option<u32>,
    /// Whether versions without the field drop its value silently.
    pub ignorable: bool,
}

impl Field {
    /// Returns whether the field exists in `version`.
    #[must_use]
    #[inline]
    pub const fn is_in(&self, version: i16) -> bool {
        version >= self.versions.0 && version <= self.versions.1
    }

    /// Returns whether the field exists in `version` and is not tagged.
    #[must_use]
    #[inline]
    pub const fn is_plain_in(&self, version: i16) -> bool {
        self.tag.is_none() && self.is_in(version)
    }

    /// Returns the context for the field's value, which is `at` with the field's own nullability.
    #[must_use]
    #[inline]
    pub const fn at(&self, at: WireContext) -> WireContext {
        let nullable = match self.null {
            Some((first, last)) => at.version >= first && at.version <= last,
            None => false,
        };
        WireContext { nullable, ..at }
    }

    /// Writes the value of a field that exists in this version, unless the field is tagged.
    #[inline]
    pub fn write_plain<T: Wire>(
        &self,
        value: &T,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError> {
        let at = self.at(at);
        if !at.nullable && value.is_null() {
            return Err(EncodeError::Null {
                field: self.name,
                version: at.version,
            });
        }
        match self.tag {
            None => value.write(writer, at),
            Some(_) => Ok(()),
        }
    }

    /// Fails if the field, which this version lacks, has a value that must not be dropped.
    #[inline]
    pub fn check_absent(&self, has_value: bool, at: WireContext) -> Result<(), EncodeError> {
        match has_value {
            false => Ok(()),
            true => Err(EncodeError::Field {
                field: self.name,
                version: at.version,
            }),
        }
    }
}

/// A top-level message: the body of a request or a response.
pub trait Message: Wire + Default + PartialEq + std::fmt::Debug {
    /// The API that the message belongs to, which determines its versions.
    const API: ApiKey;
    /// The message name, used in error messages.
    const NAME: &'static str;
}

/// A request.
pub trait Request: Message {
    /// The response type for this request.
    type Response: Response;
}

/// A response.
pub trait Response: Message {}

macro_rules! integer {
    ($($type:ident)*) => {$(
        impl Wire for $type {
            #[inline]
            fn min_bytes(_: WireContext) -> usize {
                size_of::<$type>()
            }

            #[inline]
            fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
                source.$type()
            }

            #[inline]
            fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
                writer.$type(*self);
                Ok(())
            }
        }
    )*};
}

integer!(i8 i16 i32 i64);

impl Wire for u16 {
    fn min_bytes(_: WireContext) -> usize {
        2
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.i16().map(i16::cast_unsigned)
    }

    fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
        writer.i16(self.cast_signed());
        Ok(())
    }
}

impl Wire for f64 {
    fn min_bytes(_: WireContext) -> usize {
        8
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.f64()
    }

    fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
        writer.raw(&self.to_be_bytes());
        Ok(())
    }
}

/// As in Kafka, any nonzero byte decodes as `true`.
impl Wire for bool {
    fn min_bytes(_: WireContext) -> usize {
        1
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.i8().map(|byte| byte != 0)
    }

    fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
        writer.i8(i8::from(*self));
        Ok(())
    }
}

impl Wire for ErrorCode {
    fn min_bytes(_: WireContext) -> usize {
        2
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.i16().map(Self)
    }

    fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
        writer.i16(self.0);
        Ok(())
    }
}

impl Wire for [u8; 16] {
    fn min_bytes(_: WireContext) -> usize {
        16
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.uuid()
    }

    fn write(&self, writer: &mut Writer, _: WireContext) -> Result<(), EncodeError> {
        writer.raw(self);
        Ok(())
    }
}

impl Wire for TopicId {
    fn min_bytes(at: WireContext) -> usize {
        <[u8; 16]>::min_bytes(at)
    }

    fn read<S: Source>(source: &mut S, _: WireContext) -> Result<Self, DecodeError> {
        source.uuid().map(Self)
    }

    fn write(&self, writer: &mut Writer, at: WireContext) -> Result<(), EncodeError> {
        self.0.write(writer, at)
    }
}

impl Nullable for Text {
    #[inline]
    fn nullable_min_bytes(at: WireContext) -> usize {
        if at.flexible { 1 } else { 2 }
    }

    #[inline]
    fn read_nullable<S: Source>(
        source: &mut S,
        at: WireContext,
    ) -> Result<Option<Self>, DecodeError> {
        source.text(at)
    }

    #[inline]
    fn write_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError> {
        writer.text(at, value.map(Self::as_str))
    }

    #[inline]
    fn visit_present(&mut self, kind: NameKind, visitor: &mut NameVisitor<'_>) {
        if !matches!(kind, NameKind::Plain | NameKind::Local) {
            (visitor.visit)(kind, self);
        }
    }
}

impl Nullable for Records {
    fn nullable_min_bytes(at: WireContext) -> usize {
        if at.flexible { 1 } else { 4 }
    }

    fn read_nullable<S: Source>(
        source: &mut S,
        at: WireContext,
    ) -> Result<Option<Self>, DecodeError> {
        source.records(at)
    }

    fn write_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError> {
        writer.records(at, value)
    }
}

/// An opaque byte string that the codec does not interpret.
impl Nullable for Bytes {
    fn nullable_min_bytes(at: WireContext) -> usize {
        if at.flexible { 1 } else { 4 }
    }

    fn read_nullable<S: Source>(
        source: &mut S,
        at: WireContext,
    ) -> Result<Option<Self>, DecodeError> {
        let slices = source.records(at)?;
        Ok(slices.map(|slices| slices.slices().next().cloned().unwrap_or_default()))
    }

    fn write_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError> {
        writer.count(at, value.map(Self::len))?;
        writer.raw(value.map_or(&[], |bytes| bytes));
        Ok(())
    }

    #[inline]
    fn visit_present(&mut self, kind: NameKind, visitor: &mut NameVisitor<'_>) {
        if kind == NameKind::Message
            && let Some(mut text) = Text::from_utf8(self.clone())
        {
            (visitor.visit)(kind, &mut text);
            *self = text.bytes().clone();
        }
    }
}

impl<T: Wire> Nullable for Vec<T> {
    fn nullable_min_bytes(at: WireContext) -> usize {
        if at.flexible { 1 } else { 4 }
    }

    fn read_nullable<S: Source>(
        source: &mut S,
        at: WireContext,
    ) -> Result<Option<Self>, DecodeError> {
        let element = WireContext {
            nullable: false,
            ..at
        };
        let Some(count) = source.count(at, T::min_bytes(element), size_of::<T>())? else {
            return Ok(None);
        };
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(source, element)?);
        }
        Ok(Some(elements))
    }

    fn write_nullable(
        value: Option<&Self>,
        writer: &mut Writer,
        at: WireContext,
    ) -> Result<(), EncodeError> {
        writer.count(at, value.map(Self::len))?;
        let element = WireContext {
            nullable: false,
            ..at
        };
        value
            .into_iter()
            .flatten()
            .try_for_each(|value| value.write(writer, element))
    }

    #[inline]
    fn visit_present(&mut self, kind: NameKind, visitor: &mut NameVisitor<'_>) {
        self.iter_mut().for_each(|it| it.visit_names(kind, visitor));
    }
}

impl<T: Nullable> Wire for Option<T> {
    #[inline]
    fn min_bytes(at: WireContext) -> usize {
        T::nullable_min_bytes(at)
    }

    #[inline]
    fn read<S: Source>(source: &mut S, at: WireContext) -> Result<Self, DecodeError> {
        T::read_nullable(source, at)
    }

    #[inline]
    fn write(&self, writer: &mut Writer, at: WireContext) -> Result<(), EncodeError> {
        T::write_nullable(self.as_ref(), writer, at)
    }

    fn is_null(&self) -> bool {
        self.is_none()
    }

    #[inline]
    fn visit_names(&mut self, kind: NameKind, visitor: &mut NameVisitor<'_>) {
        self.iter_mut()
            .for_each(|it| it.visit_present(kind, visitor));
    }
}

/// Implements `Wire` for a non-nullable type in terms of its `Nullable` implementation.
macro_rules! never_null {
    ([$($generic:tt)*] $type:ty) => {
        impl<$($generic)*> Wire for $type {
            #[inline]
            fn min_bytes(at: WireContext) -> usize {
                Self::nullable_min_bytes(at)
            }

            #[inline]
            fn read<S: Source>(source: &mut S, at: WireContext) -> Result<Self, DecodeError> {
                Self::read_nullable(source, WireContext { nullable: false, ..at })?.ok_or(DecodeError::Null)
            }

            #[inline]
            fn write(&self, writer: &mut Writer, at: WireContext) -> Result<(), EncodeError> {
                Self::write_nullable(Some(self), writer, at)
            }

            #[inline]
            fn visit_names(&mut self, kind: NameKind, visitor: &mut NameVisitor<'_>) {
                self.visit_present(kind, visitor);
            }
        }
    };
}

never_null!([] Text);
never_null!([] Bytes);
never_null!([] Records);
never_null!([T: Wire] Vec<T>);

/// Converts a range such as `3..` or `3..=5` to a pair of first and last version.
#[macro_export]
macro_rules! versions {
    ($first:literal ..) => {
        ($first, i16::MAX)
    };
    ($first:literal ..= $last:literal) => {
        ($first, $last)
    };
}

/// Extracts one attribute from a field's bracketed attributes, or yields its default.
#[macro_export]
macro_rules! attribute {
    (null [null $($range:tt)+] $($rest:tt)*) => { Some($crate::wire::versions!($($range)+)) };
    (tag [tag $tag:literal] $($rest:tt)*) => { Some($tag) };
    (ignorable [ignorable] $($rest:tt)*) => { true };
    (or [or $value:expr] $($rest:tt)*) => { $value };
    ($wanted:ident [$($other:tt)*] $($rest:tt)*) => { $crate::wire::attribute!($wanted $($rest)*) };
    (null) => { None };
    (tag) => { None };
    (ignorable) => { false };
    (or) => { Default::default() };
}

/// Expands to the block only if the field's attributes have a tag. Few do, and the block would be
/// compiled for every field.
#[macro_export]
macro_rules! if_tagged {
    ($block:block [tag $tag:literal] $($rest:tt)*) => { $block };
    ($block:block [$($other:tt)*] $($rest:tt)*) => { $crate::wire::if_tagged!($block $($rest)*) };
    ($block:block) => {};
}

/// Builds the `Field` descriptor from a field declaration.
#[macro_export]
macro_rules! field {
    ($name:ident [$($range:tt)+] $($attribute:tt)*) => {
        $crate::wire::Field {
            name: stringify!($name),
            versions: $crate::wire::versions!($($range)+),
            null: $crate::wire::attribute!(null $($attribute)*),
            tag: $crate::wire::attribute!(tag $($attribute)*),
            ignorable: $crate::wire::attribute!(ignorable $($attribute)*),
        }
    };
}

/// Generates the accessors of [`Wire`] for the `throttle_time_ms` field, and nothing for any other
/// field.
#[macro_export]
macro_rules! throttle {
    (throttle_time_ms $($range:tt)+) => {
        fn set_throttle(&mut self, version: i16, ms: i32) {
            if version >= $crate::wire::versions!($($range)+).0 {
                self.throttle_time_ms = ms;
            }
        }

        fn throttle_ms(&self) -> i32 {
            self.throttle_time_ms
        }
    };
    ($($other:tt)+) => {};
}

/// Declares requests, responses and their nested structs. See the module documentation for the
/// field syntax.
#[macro_export]
macro_rules! message {
    () => {};
    ($(#[$meta:meta])* request $api:ident $name:ident -> $response:ident { $($body:tt)* } $($rest:tt)*) => {
        $crate::wire::message! { $(#[$meta])* part $name { $($body)* } }
        impl $crate::wire::Message for $name {
            const API: $crate::api::ApiKey = $crate::api::ApiKey::$api;
            const NAME: &'static str = stringify!($name);
        }
        impl $crate::wire::Request for $name {
            type Response = $response;
        }
        $crate::wire::message! { $($rest)* }
    };
    ($(#[$meta:meta])* response $api:ident $name:ident { $($body:tt)* } $($rest:tt)*) => {
        $crate::wire::message! { $(#[$meta])* part $name { $($body)* } }
        impl $crate::wire::Message for $name {
            const API: $crate::api::ApiKey = $crate::api::ApiKey::$api;
            const NAME: &'static str = stringify!($name);
        }
        impl $crate::wire::Response for $name {}
        $crate::wire::message! { $($rest)* }
    };
    ($(#[$meta:meta])* part $name:ident {$(
        $(#[$field_meta:meta])*
        $field:ident : $type:ty [$($range:tt)+] $([$($attribute:tt)+])* ,
    )*} $($rest:tt)*) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::wire::attribute!(or $([$($attribute)+])*),)* }
            }
        }

        $crate::wire::structure! { $name { $($field: $type [$($range)+] $([$($attribute)+])*,)* } }
        $crate::wire::message! { $($rest)* }
    };
}

/// Implements `Wire` and `Nullable` for a declared struct.
#[macro_export]
macro_rules! structure {
    ($name:ident {$( $field:ident : $type:ty [$($range:tt)+] $([$($attribute:tt)+])* , )*}) => {
        impl $crate::wire::Wire for $name {
            $($crate::wire::throttle! { $field $($range)+ })*

            #[inline]
            fn visit_names(&mut self, _: $crate::names::NameKind, visitor: &mut $crate::names::NameVisitor<'_>) {
                $({
                    let (first, last) = $crate::wire::versions!($($range)+);
                    if (first..=last).contains(&visitor.version) {
                        let kind = $crate::names::name_kind!(self $([$($attribute)+])*);
                        self.$field.visit_names(kind, visitor);
                    }
                })*
            }

            fn min_bytes(at: $crate::primitive::WireContext) -> usize {
                use $crate::wire::{field, Field, Wire};
                let mut bytes = usize::from(at.flexible);
                $({
                    const FIELD: Field = field!($field [$($range)+] $([$($attribute)+])*);
                    if FIELD.is_plain_in(at.version) {
                        bytes += <$type as Wire>::min_bytes(at);
                    }
                })*
                bytes
            }

            fn read<S: $crate::primitive::Source>(
                source: &mut S,
                at: $crate::primitive::WireContext,
            ) -> Result<Self, $crate::primitive::DecodeError> {
                use $crate::wire::{field, Field, Wire};
                let mut message = Self::default();
                $({
                    const FIELD: Field = field!($field [$($range)+] $([$($attribute)+])*);
                    if FIELD.is_plain_in(at.version) {
                        message.$field = Wire::read(source, FIELD.at(at))?;
                    }
                })*
                if at.flexible {
                    source.tags(|source, tag| {
                        // Avoid unused-variable warnings in structs that have no tagged fields.
                        let _ = (&source, tag, &mut message);
                        $($crate::wire::if_tagged!({
                            const FIELD: Field = field!($field [$($range)+] $([$($attribute)+])*);
                            if FIELD.tag == Some(tag) && FIELD.is_in(at.version) {
                                message.$field = Wire::read(source, FIELD.at(at))?;
                                return Ok(true);
                            }
                        } $([$($attribute)+])*);)*
                        Ok(false)
                    })?;
                }
                Ok(message)
            }

            fn write(
                &self,
                writer: &mut $crate::primitive::Writer,
                at: $crate::primitive::WireContext,
            ) -> Result<(), $crate::primitive::EncodeError> {
                use $crate::wire::{attribute, field, Field};
                let mut tagged = 0u32;
                $({
                    const FIELD: Field = field!($field [$($range)+] $([$($attribute)+])*);
                    let is_in = FIELD.is_in(at.version);
                    let is_compared = if is_in { FIELD.tag.is_some() } else { !FIELD.ignorable };
                    let has_value = is_compared && {
                        let default: $type = attribute!(or $([$($attribute)+])*);
                        self.$field != default
                    };
                    match is_in {
                        true => FIELD.write_plain(&self.$field, writer, at),
                        false => FIELD.check_absent(has_value, at),
                    }?;
                    tagged += u32::from(has_value);
                })*
                if at.flexible {
                    writer.varint(tagged);
                }
                $($crate::wire::if_tagged!({
                    const FIELD: Field = field!($field [$($range)+] $([$($attribute)+])*);
                    if let Some(tag) = FIELD.tag && FIELD.is_in(at.version) {
                        let default: $type = attribute!(or $([$($attribute)+])*);
                        if self.$field != default {
                            writer.tagged(tag, |writer| $crate::wire::Wire::write(&self.$field, writer, FIELD.at(at)))?;
                        }
                    }
                } $([$($attribute)+])*);)*
                Ok(())
            }
        }

        /// A nullable struct is prefixed with one byte: 1 if it is present, or -1 if it is null
        /// (KIP-893).
        impl $crate::wire::Nullable for $name {
            fn nullable_min_bytes(_: $crate::primitive::WireContext) -> usize {
                1
            }

            fn read_nullable<S: $crate::primitive::Source>(
                source: &mut S,
                at: $crate::primitive::WireContext,
            ) -> Result<Option<Self>, $crate::primitive::DecodeError> {
                source.present(at)?.then(|| $crate::wire::Wire::read(source, at)).transpose()
            }

            fn write_nullable(
                value: Option<&Self>,
                writer: &mut $crate::primitive::Writer,
                at: $crate::primitive::WireContext,
            ) -> Result<(), $crate::primitive::EncodeError> {
                use $crate::wire::Wire;
                writer.i8(if value.is_some() { 1 } else { -1 });
                value.map_or(Ok(()), |value| value.write(writer, at))
            }

            #[inline]
            fn visit_present(&mut self, kind: $crate::names::NameKind, visitor: &mut $crate::names::NameVisitor<'_>) {
                $crate::wire::Wire::visit_names(self, kind, visitor);
            }
        }
    };
}

pub use {attribute, field, if_tagged, message, structure, throttle, versions};
