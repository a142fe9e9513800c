//! A stream of messages with an explicit end, so that a cut stream is never taken for a complete one.

use raftsman_runtime::tar_reader::invalid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Read, Write};

/// Starts each stream. The two ends run the binaries of different nodes, so a new format needs a new number.
const PREAMBLE: &[u8; 16] = b"raftsman sync 1\n";

pub(crate) struct FrameWriter<'a> {
    output: &'a mut dyn Write,
}

impl<'a> FrameWriter<'a> {
    pub fn new(output: &'a mut dyn Write) -> io::Result<Self> {
        output.write_all(PREAMBLE)?;
        Ok(Self { output })
    }

    pub fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let bytes = postcard::to_vec(message).map_err(io::Error::other)?;
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;

        self.output.write_all(&length.to_le_bytes())?;
        self.output.write_all(&bytes)
    }

    /// Sends the bytes that the last message announced.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.write_all(bytes)
    }

    pub fn end(self) -> io::Result<()> {
        self.output.write_all(&0_u32.to_le_bytes())?;
        self.output.flush()
    }
}

pub(super) struct FrameReader<'a> {
    input: &'a mut dyn Read,
    buffer: Vec<u8>,
}

impl<'a> FrameReader<'a> {
    pub fn new(input: &'a mut dyn Read) -> io::Result<Self> {
        let mut reader = Self { input, buffer: Vec::new() };
        if reader.receive_bytes(PREAMBLE.len() as u64)? != PREAMBLE {
            return Err(invalid("the two nodes copy volumes in different formats; upgrade both to the same release"));
        }
        Ok(reader)
    }

    /// The next message, or `None` at the end.
    pub fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let length = u32::from_le_bytes(self.receive_bytes(4)?.try_into().map_err(io::Error::other)?);
        if length == 0 {
            return Ok(None);
        }

        postcard::from_bytes(self.receive_bytes(length.into())?).map(Some).map_err(|error| invalid(error.to_string()))
    }

    pub fn receive_bytes(&mut self, length: u64) -> io::Result<&[u8]> {
        self.buffer.clear();
        if ((&mut *self.input).take(length).read_to_end(&mut self.buffer)? as u64) < length {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the stream from the other volume was cut"));
        }
        Ok(&self.buffer)
    }
}
