//! Decodes the text and enum fields of replies.

use proto::record::{Message, RecordError};

pub(super) fn value<T: Message>(field: &'static str) -> RecordError {
    RecordError::Value { message_type: T::TYPE, field }
}

pub(super) fn text<T: Message>(bytes: &[u8], field: &'static str) -> Result<String, RecordError> {
    let text = std::str::from_utf8(bytes).map_err(|_| value::<T>(field))?;
    Ok(text.to_owned())
}
