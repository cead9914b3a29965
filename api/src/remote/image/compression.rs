//! Recognises gzip and zstd by their first bytes, because media types and file names are often wrong.

use std::io::{self, BufRead, BufReader, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

pub const BUFFER_BYTES: usize = 1 << 18;

/// Returns a reader of the content, and true if it was compressed.
pub fn open<'a>(source: impl Read + 'a) -> io::Result<(Box<dyn Read + 'a>, bool)> {
    let mut source = BufReader::with_capacity(BUFFER_BYTES, source);
    Ok(match source.fill_buf()? {
        [0x1f, 0x8b, ..] => (Box::new(flate2::bufread::MultiGzDecoder::new(source)), true),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            (Box::new(Frames { source, decoder: FrameDecoder::new() }), true)
        }
        _ => (Box::new(source), false),
    })
}

/// All frames of zstd in a row. The library stops after one, but `zstd:chunked` has one for each file.
struct Frames<R> {
    source: R,
    decoder: FrameDecoder,
}

impl<R: BufRead> Read for Frames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Frames { source, decoder } = self;
        while decoder.can_collect() == 0 {
            let step = match decoder.is_finished() {
                true if source.fill_buf()?.is_empty() => return Ok(0),
                true => decoder.reset(&mut *source),
                false => decoder
                    .decode_blocks(&mut *source, BlockDecodingStrategy::UptoBlocks(1))
                    .map(drop),
            };
            match step {
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut source.take(length.into()), &mut io::sink())?;
                }
                other => other.map_err(io::Error::other)?,
            }
        }
        decoder.read(buffer)
    }
}
