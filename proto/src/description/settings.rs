//! The tail of a version 6 description: a list of settings, each with a number and a value.
//!
//! A new setting takes the next number and needs no new version. A node refuses an unknown number,
//! because the job would otherwise run without something that its author asked for.

use super::options::{Options, Settings};
use super::{JobDescription, NotADescription, SETTINGS_VERSION};
use crate::limits;

/// A description with its settings.
///
/// The settings cannot be a field of [`JobDescription`], because a new field would break released
/// programs that name all of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullDescription {
    /// The fields of version 5.
    pub description: JobDescription,
    /// Everything that was added after version 5.
    pub settings: Settings,
}

impl From<JobDescription> for FullDescription {
    fn from(description: JobDescription) -> FullDescription {
        FullDescription { description, settings: Settings::default() }
    }
}

impl FullDescription {
    /// Creates a description with options.
    #[must_use]
    pub fn new(description: JobDescription, options: &Options) -> FullDescription {
        FullDescription { description, settings: options.into() }
    }

    /// Returns the options, or the defaults if they are damaged. [`FullDescription::validate`]
    /// rejects damaged options.
    #[must_use]
    pub fn options(&self) -> Options {
        self.settings.options().unwrap_or_default()
    }

    /// Encodes the description. Without settings, the result equals that of
    /// [`JobDescription::encode`].
    ///
    /// # Errors
    /// [`NotADescription::TooLarge`] above [`limits::DESCRIPTION_FILE_BYTES`].
    pub fn encode(&self) -> Result<Vec<u8>, NotADescription> {
        if self.settings.is_empty() {
            return self.description.encode();
        }
        super::encode(SETTINGS_VERSION, &(&self.description, &self.settings))
    }

    /// Decodes a description that was sent inline.
    pub fn decode(bytes: &[u8]) -> Result<FullDescription, NotADescription> {
        super::decode(bytes, limits::DESCRIPTION_BYTES)
    }

    /// Decodes a description that was stored as a file.
    pub fn decode_file(bytes: &[u8]) -> Result<FullDescription, NotADescription> {
        super::decode(bytes, limits::DESCRIPTION_FILE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::{Noop, Runtime};

    #[test]
    fn settings_have_one_encoding_after_the_version_5_fields() {
        let description = JobDescription::new(Runtime::Noop(Noop::default()));
        let mut full = FullDescription::from(description.clone());
        let plain = full.encode().unwrap();
        assert_eq!((plain[0], &plain), (5, &description.encode().unwrap()));
        let with_tail = |tail: &[u8]| [&[6], &plain[1..], tail].concat();
        full.settings.set(101, vec![7]);
        full.settings.set(100, vec![]);
        let bytes = full.encode().unwrap();
        assert_eq!(bytes, with_tail(&[2, 100, 0, 101, 1, 7]));
        let read = FullDescription::decode(&bytes).unwrap();
        assert_eq!((&read, read.settings.get(101)), (&full, Some(&[7][..])));
        assert!(read.validate().unwrap_err().to_string().contains("setting 100"));
        assert_eq!(JobDescription::decode(&bytes), Ok(description));
        for tail in [&[][..], &[0], &[2, 9, 0, 8, 0], &[2, 9, 0, 9, 0], &[1, 9, 0, 0], &[1, 9, 5]] {
            assert_eq!(FullDescription::decode(&with_tail(tail)), Err(NotADescription::Damaged));
        }
    }
}
