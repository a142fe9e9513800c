//! The password hashes of htpasswd files: bcrypt, MD5 crypt (`$apr1$`, `$1$`), SHA crypt (`$5$`, `$6$`), `{SHA}`,
//! `{SSHA}` and `{PLAIN}`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use ring::digest;
use std::collections::BTreeMap;
use std::fmt;

/// Anyone can make the proxy compute a hash, so its cost is limited.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_SHA_ROUNDS: usize = 1_000_000;
const DEFAULT_SHA_ROUNDS: usize = 5000;
/// htpasswd's own limit. The cost of crypt hashes grows with the length.
const MAX_PASSWORD_BYTES: usize = 256;

/// The order in which crypt encodes the bytes of each digest.
const MD5_ORDER: [u8; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
const SHA256_ORDER: [u8; 32] = [
    0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9, 19, 29, 31,
    30,
];
const SHA512_ORDER: [u8; 64] = [
    0, 21, 42, 22, 43, 1, 44, 2, 23, 3, 24, 45, 25, 46, 4, 47, 5, 26, 6, 27, 48, 28, 49, 7, 50, 8, 29, 9, 30, 51, 31,
    52, 10, 53, 11, 32, 12, 33, 54, 34, 55, 13, 56, 14, 35, 15, 36, 57, 37, 58, 16, 59, 17, 38, 18, 39, 60, 40, 61, 19,
    62, 20, 41, 63,
];

#[derive(Clone, PartialEq, Eq)]
enum Scheme {
    Bcrypt,
    Md5Crypt { magic: String, salt: String },
    ShaCrypt { sha512: bool, rounds: usize, salt: String },
    Sha1 { salt: Vec<u8> },
    Plain,
}

#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    scheme: Scheme,
    expected: Vec<u8>,
    /// The whole entry.
    text: String,
}

/// Why an entry cannot be used. No message quotes the hash.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error("expected USER:HASH")]
    Missing,
    #[error("the password hash is not supported: create it with `htpasswd -B`")]
    Unsupported,
    #[error("the bcrypt cost is above the limit of {}", MAX_BCRYPT_COST)]
    CostTooHigh,
    #[error("the hash has more than the limit of {} rounds", MAX_SHA_ROUNDS)]
    TooManyRounds,
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash")
    }
}

impl PasswordHash {
    /// Parses `USER:HASH` lines. Returns the users, and a message for each line that cannot be used.
    pub fn parse_file(file: &[u8]) -> (BTreeMap<String, Self>, Vec<String>) {
        // A message is many times larger than the shortest invalid line.
        const MAX_PROBLEMS: usize = 16;

        let mut users = BTreeMap::new();
        let mut problems = Vec::new();
        if file.contains(&0) {
            return (users, vec!["the file is not UTF-8 text: convert it if it is UTF-16".to_owned()]);
        }
        let file = String::from_utf8_lossy(file);
        for (index, line) in file.trim_start_matches('\u{FEFF}').lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut fields = line.split(':');
            let user = fields.next().unwrap_or_default();
            match fields.next().map_or(Err(HashError::Missing), Self::parse) {
                Ok(hash) => {
                    users.entry(user.to_owned()).or_insert(hash);
                }
                Err(_) if problems.len() >= MAX_PROBLEMS => {}
                Err(error) => problems.push(format!("line {}: {error}", index + 1)),
            }
        }
        (users, problems)
    }

    /// # Errors
    ///
    /// The scheme is unknown, or verifying would cost too much.
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let text = text.trim();
        let sha_crypt =
            |id: &str, rounds, salt: &str| Scheme::ShaCrypt { sha512: id == "6", rounds, salt: salt.into() };

        let (scheme, expected): (Scheme, Vec<u8>) = match *text.split('$').collect::<Vec<_>>() {
            ["", "2a" | "2b" | "2y", cost, hash] if hash.len() == 53 => {
                if cost.parse::<u32>().map_err(|_| HashError::Unsupported)? > MAX_BCRYPT_COST {
                    return Err(HashError::CostTooHigh);
                }
                (Scheme::Bcrypt, Vec::new())
            }
            ["", id @ ("apr1" | "1"), salt, hash] if salt.len() <= 8 => {
                (Scheme::Md5Crypt { magic: format!("${id}$"), salt: salt.to_owned() }, hash.into())
            }
            ["", id @ ("5" | "6"), salt, hash] if salt.len() <= 16 => {
                (sha_crypt(id, DEFAULT_SHA_ROUNDS, salt), hash.into())
            }
            ["", id @ ("5" | "6"), rounds, salt, hash] if salt.len() <= 16 => {
                let rounds = rounds.strip_prefix("rounds=").and_then(|rounds| rounds.parse::<usize>().ok());
                let rounds = rounds.ok_or(HashError::Unsupported)?;
                if rounds > MAX_SHA_ROUNDS {
                    return Err(HashError::TooManyRounds);
                }
                (sha_crypt(id, rounds, salt), hash.into())
            }
            _ => match text.split_once('}') {
                Some(("{PLAIN", password)) => (Scheme::Plain, password.into()),
                Some(("{SHA" | "{SSHA", encoded)) => {
                    let decoded = STANDARD.decode(encoded).map_err(|_| HashError::Unsupported)?;
                    let (hash, salt) =
                        decoded.split_at_checked(digest::SHA1_OUTPUT_LEN).ok_or(HashError::Unsupported)?;
                    (Scheme::Sha1 { salt: salt.to_vec() }, hash.to_vec())
                }
                _ => return Err(HashError::Unsupported),
            },
        };

        Ok(Self { scheme, expected, text: text.to_owned() })
    }

    /// Identifies the hash in caches.
    pub(super) fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Whether verifying takes no longer than handling a request.
    pub(super) fn is_cheap(&self) -> bool {
        matches!(self.scheme, Scheme::Sha1 { .. } | Scheme::Plain) && self.text.len() <= MAX_PASSWORD_BYTES
    }

    /// May compute for a second.
    pub(super) fn verify(&self, password: &[u8]) -> bool {
        if password.len() > MAX_PASSWORD_BYTES {
            return false;
        }
        let actual = match &self.scheme {
            Scheme::Bcrypt => return bcrypt::verify(password, &self.text).unwrap_or(false),
            Scheme::Md5Crypt { magic, salt } => md5_crypt(password, magic.as_bytes(), salt.as_bytes()),
            Scheme::ShaCrypt { sha512, rounds, salt } => sha_crypt(password, *sha512, *rounds, salt.as_bytes()),
            Scheme::Sha1 { salt } => hash(&digest::SHA1_FOR_LEGACY_USE_ONLY, &[password, salt.as_slice()].concat()),
            Scheme::Plain => password.to_vec(),
        };
        // Comparing digests takes a time that reveals nothing about the values.
        hash(&digest::SHA256, &actual) == hash(&digest::SHA256, &self.expected)
    }
}

fn hash(algorithm: &'static digest::Algorithm, input: &[u8]) -> Vec<u8> {
    digest::digest(algorithm, input).as_ref().to_vec()
}

fn repeat_to(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

/// The bits of a number, lowest first.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |bit| (number >> bit) & 1 == 1)
}

fn md5_crypt(password: &[u8], magic: &[u8], salt: &[u8]) -> Vec<u8> {
    let md5 = |input: &[u8]| Md5::digest(input).to_vec();
    let mut input = [password, magic, salt].concat();
    input.extend(repeat_to(&md5(&[password, salt, password].concat()), password.len()));
    let first = password.first().copied().unwrap_or_default();
    input.extend(bits(password.len()).map(|set| if set { 0 } else { first }));
    encode(&stretch(&md5, md5(&input), password, salt, 1000), &MD5_ORDER)
}

/// "Unix crypt using SHA-256 and SHA-512", by Ulrich Drepper.
fn sha_crypt(password: &[u8], sha512: bool, rounds: usize, salt: &[u8]) -> Vec<u8> {
    let sha = |input: &[u8]| hash(if sha512 { &digest::SHA512 } else { &digest::SHA256 }, input);

    let alternate = sha(&[password, salt, password].concat());
    let mut input = [password, salt].concat();
    input.extend(repeat_to(&alternate, password.len()));
    for set in bits(password.len()) {
        input.extend_from_slice(if set { alternate.as_slice() } else { password });
    }
    let initial = sha(&input);

    let password = repeat_to(&sha(&password.repeat(password.len())), password.len());
    let copies = 16 + usize::from(initial.first().copied().unwrap_or_default());
    let salt = repeat_to(&sha(&salt.repeat(copies)), salt.len());

    let order: &[u8] = if sha512 { &SHA512_ORDER } else { &SHA256_ORDER };
    encode(&stretch(&sha, initial, &password, &salt, rounds), order)
}

/// The rounds that MD5 crypt and SHA crypt share.
fn stretch(hash: &dyn Fn(&[u8]) -> Vec<u8>, initial: Vec<u8>, password: &[u8], salt: &[u8], rounds: usize) -> Vec<u8> {
    (0..rounds).fold(initial, |previous, round| {
        let previous = previous.as_slice();
        let (first, last) = if round.is_multiple_of(2) { (previous, password) } else { (password, previous) };
        let salt: &[u8] = if round.is_multiple_of(3) { &[] } else { salt };
        let middle: &[u8] = if round.is_multiple_of(7) { &[] } else { password };
        hash(&[first, salt, middle, last].concat())
    })
}

/// crypt's variant of Base64.
fn encode(digest: &[u8], order: &[u8]) -> Vec<u8> {
    const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut text = Vec::new();
    for group in order.chunks(3) {
        let bytes = group.iter().filter_map(|index| digest.get(usize::from(*index)));
        let value = bytes.fold(0_usize, |value, byte| (value << 8) | usize::from(*byte));
        text.extend((0..=group.len()).map(|digit| ALPHABET[(value >> (6 * digit)) & 63]));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by OpenSSL and libxcrypt.
    #[test]
    fn verifies_each_scheme() {
        for text in [
            "$apr1$Zx81kQpa$/4iBnvFHgJ5txXRPyJMXe1",
            "$1$Zx81kQpa$qHwDw49yjEvTHVpLnEnfk0",
            "$5$Zx81kQpa$WmZJnNTgpM4YcgQwxHXl3V4wtc.omyQJjnIbs41Zzc/",
            "$6$Zx81kQpa$Hz0eKVUQjYLFx2rlQ.0NG8O6o/3wYU54skzG4RGVbaw4mw/tIvBgm9Aj2spTAVlI11VMmode6Mj92m/VwWtfw/",
            "$5$rounds=1000$Zx81kQpa$ztS36uBJA5pCWk2bwaENCiPuqPNXvtOpg2s1kb79iwA",
            "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy",
            "{SHA}W8r/fyL/UzygmbNAjq2HbA67qac=",
            "{SSHA}hN5uxFJUEWCPg56kk42tnVCdJ61zYWx0",
            "{PLAIN}open sesame",
        ] {
            let hash = PasswordHash::parse(text).unwrap();
            assert!(hash.verify(b"open sesame"), "{text}");
            assert!(!hash.verify(b"open sesamE") && !hash.verify(b"") && !hash.verify(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn reports_unusable_lines() {
        let costly = format!("$2y$20${}", "a".repeat(53));
        let file = format!("\u{FEFF}ann:{{PLAIN}}a:comment\r\n# note\r\n\r\nbob:secret\r\ncarl\r\ndora:{costly}\r\n");
        let (users, problems) = PasswordHash::parse_file(file.as_bytes());
        assert!(users.len() == 1 && users["ann"].verify(b"a"));
        let lines: Vec<&str> = problems.iter().map(|problem| problem.split_once(':').unwrap().0).collect();
        assert_eq!(lines, ["line 4", "line 5", "line 6"]);
        assert!(!problems.concat().contains("secret"));
    }
}
