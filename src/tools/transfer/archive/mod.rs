//! A volume as a tar stream. Exports have the POSIX format with GNU tar's records for holes and extended attributes.

mod export;
mod import;

pub use export::{Exported, export};
pub use import::{Imported, import};

/// How GNU tar writes the characters of an attribute's name that would end the key of a PAX record.
const NAME_ESCAPES: [(u8, &[u8]); 2] = [(b'%', b"%25"), (b'=', b"%3D")];

fn escape_name(name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::new();
    for byte in name {
        let escape = NAME_ESCAPES.iter().find(|(plain, _)| plain == byte);
        escaped.extend_from_slice(escape.map_or(std::slice::from_ref(byte), |(_, escape)| escape));
    }
    escaped
}

fn unescape_name(mut escaped: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    while let Some(first) = escaped.first() {
        let escape = NAME_ESCAPES.iter().find(|(_, escape)| escaped.starts_with(escape));
        let (byte, length) = escape.map_or((*first, 1), |(plain, escape)| (*plain, escape.len()));

        name.push(byte);
        escaped = &escaped[length..];
    }
    name
}
