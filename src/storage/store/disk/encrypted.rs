//! Encrypted change records on disk. See [`crate::encryption`] for the format.

use crate::codec::{decode, decode_first, encode};
use crate::disk::record::Record;
use crate::encryption::Encryptor;
use raftsman_state::{Body, Key, Resource};
use std::io;
use std::sync::Arc;

/// The resource of the envelope record that wraps a ciphertext. It is never queried.
const ENVELOPE_RESOURCE: &str = "raftsman/sealed";

fn aad(revision: u64) -> [u8; 13] {
    let mut aad = *b"state\0\0\0\0\0\0\0\0";
    aad[5..].copy_from_slice(&revision.to_be_bytes());
    aad
}

/// Encrypts an encoded record and wraps it in an envelope record.
pub(super) fn encrypt_record(
    encryptor: &Encryptor,
    revision: u64,
    previous: u64,
    encoded: &[u8],
) -> io::Result<Vec<u8>> {
    let mut ciphertext = Vec::new();
    encryptor.encrypt(&aad(revision), encoded, &mut ciphertext)?;
    let key = Key::new(&Resource::from(ENVELOPE_RESOURCE), "", "");
    encode(&Record { key, previous, content: Some((Arc::default(), Body::plain(ciphertext))) })
}

/// Decodes a stored record, decrypting it if necessary.
pub(super) fn decrypt_record(encryptor: &Encryptor, revision: u64, stored: &[u8]) -> io::Result<Record> {
    let record: Record = decode(stored)?;
    match &record.content {
        Some((_, body)) if record.key.resource.as_str() == ENVELOPE_RESOURCE => {
            decode(&encryptor.decrypt(&aad(revision), &body.json)?)
        }
        _ => Ok(record),
    }
}

/// Returns the replacement of a record under the current key and settings, or `None` if it is up to date.
pub(super) fn reencrypt_record(encryptor: &Encryptor, revision: u64, stored: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let key: Key = decode_first(stored)?;
    let is_encrypted = key.resource.as_str() == ENVELOPE_RESOURCE;
    if !is_encrypted && !encryptor.encrypts(&key.resource) {
        return Ok(None);
    }

    let Record { previous, content, .. } = decode(stored)?;
    let Some((_, body)) = content else { return Ok(None) };
    if !is_encrypted {
        return encrypt_record(encryptor, revision, previous, stored).map(Some);
    }

    if encryptor.is_current(&body.json) {
        return Ok(None);
    }

    let encoded = encryptor.decrypt(&aad(revision), &body.json)?;
    let key: Key = decode_first(&encoded)?;
    if encryptor.encrypts(&key.resource) {
        encrypt_record(encryptor, revision, previous, &encoded).map(Some)
    } else {
        Ok(Some(encoded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::Meta;

    fn record(resource: &str, text: &str) -> Vec<u8> {
        let key = Key::new(&Resource::from(resource), "default", "x");
        encode(&Record { key, previous: 3, content: Some((Arc::new(Meta::default()), Body::plain(text.to_owned()))) })
            .unwrap()
    }

    #[test]
    fn records_are_reencrypted_until_up_to_date() {
        let encryptor = Encryptor::for_test(&["secrets"]);
        let none = Encryptor::disabled();
        let plain = record("secrets", "hidden");

        assert_eq!(reencrypt_record(&encryptor, 7, &record("configmaps", "seen")).unwrap(), None);
        let encrypted = reencrypt_record(&encryptor, 7, &plain).unwrap().unwrap();
        assert!(!encrypted.windows(6).any(|part| part == b"hidden"));
        assert_eq!(reencrypt_record(&encryptor, 7, &encrypted).unwrap(), None);

        assert_eq!(encode(&decrypt_record(&encryptor, 7, &encrypted).unwrap()).unwrap(), plain);
        assert!(decrypt_record(&encryptor, 8, &encrypted).is_err(), "the ciphertext is bound to its revision");
        assert!(decrypt_record(&none, 7, &encrypted).is_err());

        // A member that encrypts nothing decrypts it with the sender's key.
        let sender_keys = encode(&(vec![[7u8; 32]], true)).unwrap();
        let (other, _) = Encryptor::disabled().with_peer_keys(&sender_keys).unwrap();
        assert_eq!(reencrypt_record(&other, 7, &encrypted).unwrap(), Some(plain));

        let tombstone = Record { key: Key::new(&"secrets".into(), "", "x"), previous: 1, content: None };
        assert_eq!(reencrypt_record(&encryptor, 7, &encode(&tombstone).unwrap()).unwrap(), None);
    }
}
