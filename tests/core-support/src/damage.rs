//! Damages valid input, for the tests of every parser in the workspace.
//!
//! Random bytes fail a parser's first check. Valid input with one mistake gets past that check, and
//! reaches the code that trusts what was parsed.

pub mod samples;
mod secrets;

use std::ops::Range;
use std::thread;

use crate::world::{Random, seeds};

pub use self::secrets::reveals;

const CASES_PER_SEED: u64 = 50;

/// Text that has a meaning in one of the formats, or in none.
const PIECES: &[&str] = &[
    " ", "\t", "\n", "\r\n", "\0", "-", "+", ",", ".", ":", ";", "/", "?", "#", "@", "&", "=", "%",
    "%00", "%ff", "\"", "\\", "[", "]", "{", "}", "0", "1", "9", "a", "f", "l", "m", "w", "ü",
    "\u{feff}", "\u{1b}",
];

/// Numbers at the limits of the types that parsers use.
const NUMBERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "65535",
    "65537",
    "2147483647",
    "4294967295",
    "4294967296",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "18446744073709551616",
    "1e308",
    "NaN",
];

/// The parts of a [password](Damage::password) that no message may show. The number is valid as a
/// port and as a database, and the last one sounds like a security parameter.
const SECRETS: &[&str] = &["sesame", "47114", "sesame_ssl"];

/// What a password may contain that also structures a URL.
const URL_SYNTAX: &[&str] =
    &["/", "/", "?", "?", "#", "@", ":", "&", "=", "=", ",", "%", "[", " ", "?db=", "?port="];

/// Calls `check` for 2,000 cases, or for 500 in a short search, and prints the seed of each 50.
pub fn search(mut check: impl FnMut(&mut Damage)) {
    for seed in seeds(2_000 / CASES_PER_SEED) {
        let mut damage = Damage::new(seed);
        for _ in 0..CASES_PER_SEED {
            check(&mut damage);
        }
    }
}

/// Asserts that `shown` has no part of the [password](Damage::password) in `url`.
#[track_caller]
pub fn assert_hides_password(url: &str, shown: &str) {
    let is_shown = SECRETS.iter().any(|secret| reveals(shown, secret));
    assert!(!is_shown, "{url:?} shows its password: {shown}");
}

/// A seeded source of damage. If a test panics, it prints the latest input that it has damaged.
pub struct Damage {
    /// For the test's own choices.
    pub random: Random,
    latest: Vec<u8>,
}

impl Damage {
    /// Creates a source that repeats its damage for the same seed.
    pub const fn new(seed: u64) -> Self {
        Self { random: Random(seed), latest: Vec::new() }
    }

    /// Returns `valid` with one mistake, or sometimes several. The result may still be valid, and
    /// need not be UTF-8.
    pub fn bytes(&mut self, valid: &[u8]) -> Vec<u8> {
        let mut bytes = valid.to_vec();
        self.add_mistake(&mut bytes);
        while self.random.one_in(3) {
            self.add_mistake(&mut bytes);
        }
        self.latest.clone_from(&bytes);
        bytes
    }

    /// Damages a text as [`bytes`](Self::bytes) does, and replaces what is no longer UTF-8.
    pub fn text(&mut self, valid: &str) -> String {
        String::from_utf8_lossy(&self.bytes(valid.as_bytes())).into_owned()
    }

    /// Damages one of the texts.
    pub fn one_of(&mut self, valid: &[&str]) -> String {
        let text = self.random.pick(valid);
        self.text(text)
    }

    /// Returns a password that its owner has forgotten to percent-encode, so that a parser may take
    /// its parts for a host, a port, a database or a parameter. See [`assert_hides_password`].
    pub fn password(&mut self) -> String {
        let mut password = self.random.pick(SECRETS).to_owned();
        for _ in 0..self.random.below(5) {
            password += self.random.pick(URL_SYNTAX);
            if !self.random.one_in(4) {
                password += self.random.pick(SECRETS);
            }
        }
        password
    }

    /// Returns a [password](Self::password) as another client's connection string sets it, such as
    /// `;Pwd=sesame`. Appended to a part of a URL, it becomes a piece of that part.
    pub fn misplaced_password(&mut self) -> String {
        let separator = self.random.pick(&[",", ";", "&", " ", "%20", "%3F", "/", ",ssl=true,"]);
        let key = self.random.pick(&["password", "Password", "PWD", "pwd", "pass", "passwd"]);
        let equals = self.random.pick(&["=", "=", "=", " = ", "%3D"]);
        format!("{separator}{key}{equals}{}", self.password())
    }

    fn add_mistake(&mut self, bytes: &mut Vec<u8>) {
        let [a, b] = [(); 2].map(|()| self.random.index(bytes.len() + 1));
        let part = a.min(b)..a.max(b);
        let one_byte = a..bytes.len().min(a + 1);
        let piece = self.random.pick(PIECES).as_bytes().to_vec();
        let (replaced, replacement) = match self.random.below(12) {
            0 => (one_byte, piece),
            1 => (one_byte, vec![self.random.any().to_le_bytes()[0]]),
            2 => (one_byte, Vec::new()),
            3 => (a..a, piece),
            4 => (part, Vec::new()),
            // Repeat a part.
            5 => (part.end..part.end, bytes[part].to_vec()),
            // Move a part to the end.
            6 => (part.start..bytes.len(), [&bytes[part.end..], &bytes[part]].concat()),
            7 => (a..bytes.len(), Vec::new()),
            _ => (self.number_in(bytes).unwrap_or(a..a), self.random.pick(NUMBERS).into()),
        };
        bytes.splice(replaced, replacement);
    }

    /// Picks a run of digits. A short count is as likely as a long timestamp.
    fn number_in(&mut self, bytes: &[u8]) -> Option<Range<usize>> {
        let mut numbers = Vec::new();
        let mut start = 0;
        for run in bytes.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
            if run[0].is_ascii_digit() {
                numbers.push(start..start + run.len());
            }
            start += run.len();
        }
        numbers.get(self.random.index(numbers.len())).cloned()
    }
}

impl Drop for Damage {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("latest damaged input: \"{}\"", self.latest.escape_ascii());
        }
    }
}
