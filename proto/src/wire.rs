//! Field types of wire structs: packed, little-endian, alignment 1.
//!
//! A received frame has no alignment guarantee (libzmq hands out slices of its receive buffer), so
//! nothing here may have an alignment above 1.

use bytemuck::{Pod, Zeroable};

#[cfg(target_endian = "big")]
compile_error!("the wire structs are little-endian and decoded in place");

/// A UUID as two little-endian halves: `upper` is the 128-bit integer shifted right by 64
/// (RFC 9562 order), `lower` the rest.
#[derive(Clone, Copy, Default, PartialEq, Eq, Pod, Zeroable)]
#[repr(C, packed)]
pub struct WireUuid {
    upper: u64,
    lower: u64,
}

impl WireUuid {
    /// Splits a UUID into its halves.
    #[must_use]
    pub const fn new(value: u128) -> WireUuid {
        WireUuid { upper: (value >> 64) as u64, lower: value as u64 }
    }

    /// Returns the UUID as one number.
    #[must_use]
    pub const fn value(self) -> u128 {
        ((self.upper as u128) << 64) | self.lower as u128
    }
}

impl std::fmt::Debug for WireUuid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.value())
    }
}

/// The type of a field, as the C header and the protocol description name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// `uint8_t`
    U8,
    /// `uint16_t`
    U16,
    /// `uint32_t`
    U32,
    /// `int32_t`
    I32,
    /// `uint64_t`
    U64,
    /// Two `uint64_t`, `_upper` and `_lower`.
    Uuid,
    /// `uint8_t [32]`: a BLAKE3 digest.
    Digest,
}

/// A type that may be a field of a wire struct.
pub trait FieldType: Pod {
    /// The kind of the type, which determines its name in the C header.
    const KIND: FieldKind;
}

impl FieldType for u8 {
    const KIND: FieldKind = FieldKind::U8;
}
impl FieldType for u16 {
    const KIND: FieldKind = FieldKind::U16;
}
impl FieldType for u32 {
    const KIND: FieldKind = FieldKind::U32;
}
impl FieldType for i32 {
    const KIND: FieldKind = FieldKind::I32;
}
impl FieldType for u64 {
    const KIND: FieldKind = FieldKind::U64;
}
impl FieldType for WireUuid {
    const KIND: FieldKind = FieldKind::Uuid;
}
impl FieldType for [u8; 32] {
    const KIND: FieldKind = FieldKind::Digest;
}

/// One field of a wire struct.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Its name in C and in the documentation.
    pub name: &'static str,
    /// Its type.
    pub kind: FieldKind,
    /// Bytes from the start of the struct.
    pub offset: usize,
    /// Its size in bytes.
    pub size: usize,
    /// Its doc comment.
    pub meaning: &'static str,
}

/// A variable part, which follows the fixed part of a record.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub name: &'static str,
    /// Bytes of one element; the length field counts elements.
    pub element_size: usize,
    /// The name of the element's struct, or of the encoding of the bytes.
    pub element: &'static str,
    /// The layout of the element, if it is a struct.
    pub item: Option<&'static ItemLayout>,
    /// The offset of the part's `u64` length field in the fixed part.
    pub length_offset: usize,
    /// The name of the length field.
    pub length_field: &'static str,
    /// The doc comment of the part.
    pub meaning: &'static str,
}

/// The layout of an item: a packed struct that is repeated in a variable part.
#[derive(Clone, Copy, Debug)]
pub struct ItemLayout {
    /// Its name in C.
    pub name: &'static str,
    /// Its doc comment.
    pub meaning: &'static str,
    /// Its size in bytes.
    pub size: usize,
    /// Its fields in order.
    pub fields: &'static [Field],
}

/// An element type of a variable part.
pub trait Element: Pod {
    /// The layout of the struct; `None` for bytes, numbers and UUIDs.
    const ITEM: Option<&'static ItemLayout>;
}

impl Element for u8 {
    const ITEM: Option<&'static ItemLayout> = None;
}
impl Element for WireUuid {
    const ITEM: Option<&'static ItemLayout> = None;
}
impl Element for [u8; 32] {
    const ITEM: Option<&'static ItemLayout> = None;
}

/// Casts a slice of items to bytes.
#[must_use]
pub fn bytes_of<T: Pod>(items: &[T]) -> &[u8] {
    bytemuck::cast_slice(items)
}

/// Casts a variable part to its items. Returns `None` if the length is not a multiple of the item
/// size.
#[must_use]
pub fn items_of<T: Pod>(bytes: &[u8]) -> Option<&[T]> {
    const { assert!(align_of::<T>() == 1) };
    bytemuck::try_cast_slice(bytes).ok()
}
