//! Macros that declare wire structs.
//!
//! One declaration yields the packed struct and a table of its fields' names, offsets and doc
//! comments. The C header, `docs/reference/protocol.md` and the layout test are generated from these tables.

/// Describes one field of a packed struct.
macro_rules! field {
    ($name:ident, $field:ident: $type:ty, $($doc:literal)+) => {
        $crate::wire::Field {
            name: stringify!($field),
            kind: <$type as $crate::wire::FieldType>::KIND,
            offset: std::mem::offset_of!($name, $field),
            size: size_of::<$type>(),
            meaning: concat!($($doc),+),
        }
    };
}
pub(crate) use field;

/// Declares an item: a packed struct that is repeated in a variable part.
macro_rules! item {
    (
        $(#[doc = $meaning:literal])+
        $cname:literal $name:ident {
            $($(#[doc = $doc:literal])+ $field:ident: $type:ty,)+
        }
    ) => {
        $(#[doc = $meaning])+
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
        #[repr(C, packed)]
        pub struct $name {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        impl $crate::wire::Element for $name {
            const ITEM: Option<&'static $crate::wire::ItemLayout> =
                Some(&$crate::wire::ItemLayout {
                    name: $cname,
                    meaning: concat!($($meaning),+),
                    size: size_of::<$name>(),
                    fields: &[$($crate::macros::field!($name, $field: $type, $($doc)+),)+],
                });
        }
    };
}
pub(crate) use item;

/// Declares a message: the fixed part of a record and its variable parts.
///
/// - `given { … }` lists the fields of a given struct, which precede the envelope.
/// - `absent { … }` lists the values assumed for fields that the given form lacks.
/// - `later { … }` lists fields added after the message's first release. Zero in such a field must
///   mean the same as its absence.
macro_rules! message {
    (
        $(#[doc = $meaning:literal])+
        $name:ident {
            $(given { $($(#[doc = $gdoc:literal])+ $gfield:ident: $gtype:ty,)+ })?
            $($(#[doc = $doc:literal])+ $field:ident: $type:ty,)*
            $(later { $($(#[doc = $ldoc:literal])+ $lfield:ident: $ltype:ty,)+ })?
        }
        $(parts {
            $($(#[doc = $pdoc:literal])+ $part:ident: [$element:ty; $ename:literal] by $length:ident,)+
        })?
        $(absent { $($afield:ident: $avalue:expr,)+ })?
    ) => {
        $(#[doc = $meaning])+
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
        #[repr(C, packed)]
        pub struct $name {
            /// The head of every record.
            pub header: $crate::layout::GenericMessage,
            $($($(#[doc = $gdoc])+ pub $gfield: $gtype,)+)?
            /// Body length, request id, generation, sequence.
            pub envelope: $crate::layout::Envelope,
            $($(#[doc = $doc])+ pub $field: $type,)*
            $($($(#[doc = $ldoc])+ pub $lfield: $ltype,)+)?
        }

        impl $crate::layout::Message for $name {
            const TYPE: u8 = <$name as $crate::catalogue::Numbered>::NUMBER;
            const NAME: &'static str = <$name as $crate::catalogue::Numbered>::NAME;
            const MEANING: &'static str = concat!($($meaning),+);
            const GIVEN_LENGTH: usize = {
                let given: &[&str] = &[$($(stringify!($gfield)),+)?];
                if given.is_empty() { 0 } else { std::mem::offset_of!($name, envelope) }
            };
            const FIRST_LENGTH: usize = size_of::<$name>() $($(- size_of::<$ltype>())+)?;
            const ENVELOPE_OFFSET: usize = std::mem::offset_of!($name, envelope);
            const FIELDS: &'static [$crate::wire::Field] = &[
                $($($crate::macros::field!($name, $gfield: $gtype, $($gdoc)+),)+)?
                $($crate::macros::field!($name, $field: $type, $($doc)+),)*
                $($($crate::macros::field!($name, $lfield: $ltype, $($ldoc)+),)+)?
            ];
            const PARTS: &'static [$crate::wire::Part] = &[$($($crate::wire::Part {
                name: stringify!($part),
                element_size: size_of::<$element>(),
                element: $ename,
                item: <$element as $crate::wire::Element>::ITEM,
                length_offset: std::mem::offset_of!($name, $length),
                length_field: stringify!($length),
                meaning: concat!($($pdoc),+),
            },)+)?];

            $(fn defaults() -> $name {
                $name { $($afield: $avalue,)+ ..Default::default() }
            })?
        }

        // The framing reads every length field as eight bytes.
        $($(const _: fn($name) -> u64 = |message| message.$length;)+)?
    };
}
pub(crate) use message;
