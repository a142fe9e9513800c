//! Encryption of log entries at rest. See [`crate::encryption`] for the format.

use crate::encryption::Encryptor;
use crate::raft::types::{Command, Entry};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use raftsman_raft::log::EntryCipher;
use std::io;

/// Prefix of an encrypted command. No transaction starts with it: it encodes an out-of-range integer.
const ENCRYPTED_PREFIX: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02];

fn context(index: u64) -> [u8; 11] {
    let mut context = *b"log\0\0\0\0\0\0\0\0";
    context[3..].copy_from_slice(&index.to_be_bytes());
    context
}

impl EntryCipher for Encryptor {
    fn encrypt_entry(&self, entry: &Entry) -> io::Result<Option<Entry>> {
        let EntryPayload::Normal(Command(command)) = &entry.payload else { return Ok(None) };

        if !self.may_need_encryption(command) {
            return Ok(None);
        }

        let mut bytes = ENCRYPTED_PREFIX.to_vec();
        self.encrypt(&context(entry.index()), command, &mut bytes)?;
        Ok(Some(Entry::new_normal(entry.log_id(), Command(bytes.into()))))
    }

    fn decrypt_entry(&self, mut entry: Entry) -> io::Result<Entry> {
        let index = entry.index();
        if let EntryPayload::Normal(Command(command)) = &mut entry.payload
            && let Some(ciphertext) = command.strip_prefix(&ENCRYPTED_PREFIX)
        {
            *command = self.decrypt(&context(index), ciphertext)?.into();
        }
        Ok(entry)
    }
}
