//! Zstandard decoder for layers: handles concatenated and skippable frames (RFC 8878, 3.1).

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use std::io::{self, BufRead, Read};

/// Reads the concatenated content of all frames.
pub(super) struct ZstdReader<R> {
    source: R,
    decoder: FrameDecoder,
}

impl<R: BufRead> ZstdReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, decoder: FrameDecoder::new() }
    }

    /// Starts the next frame, or skips a skippable frame.
    fn next_frame(&mut self) -> io::Result<()> {
        match self.decoder.reset(&mut self.source) {
            Ok(()) => Ok(()),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                let skipped = io::copy(&mut (&mut self.source).take(length.into()), &mut io::sink())?;
                if skipped == u64::from(length) { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
            }
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}

impl<R: BufRead> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.decoder.can_collect() > 0 || buffer.is_empty() {
                return self.decoder.read(buffer);
            }
            if !self.decoder.is_finished() {
                let decoded = self.decoder.decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1));
                decoded.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.next_frame()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    fn read(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        ZstdReader::new(bytes).read_to_end(&mut out).map(|_| out)
    }

    #[test]
    fn layer_may_begin_with_a_skippable_frame() {
        let mut layer = vec![0x5e, 0x2a, 0x4d, 0x18, 4, 0, 0, 0, 1, 2, 3, 4];
        layer.extend(compress_to_vec(b"content".as_slice(), CompressionLevel::Fastest));

        let reader = crate::images::store::decompressed(io::Cursor::new(layer)).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "content");
    }

    #[test]
    fn all_frames_are_one_stream() {
        let frame = |text: &[u8]| compress_to_vec(text, CompressionLevel::Fastest);
        let long = vec![7u8; 300_000];
        let mut bytes = frame(b"one ");
        // A skippable frame of eight bytes, as found in seekable layers.
        bytes.extend([0x50, 0x2a, 0x4d, 0x18, 8, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8]);
        bytes.extend(frame(b""));
        bytes.extend(frame(&long));
        assert_eq!(read(&bytes).unwrap(), [b"one ".as_slice(), &long].concat());
        assert!(read(&bytes[..bytes.len() - 3]).is_err(), "cut off");
        assert!(read(b"(\xb5/\xfd nonsense").is_err());
        assert_eq!(read(b"").unwrap(), b"");
    }
}
