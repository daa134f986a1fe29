//! Finds a secret in output, also where a dependency has encoded it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// How many consecutive bytes of a secret count as a leak.
const PART_LENGTH: usize = 8;

/// Returns whether `shown` has any eight bytes of `secret`, or all of a shorter one. It finds them
/// as text, in Base64, and as decimal or hexadecimal numbers with any escapes or separators.
///
/// # Panics
///
/// If the secret is empty.
pub fn reveals(shown: &str, secret: &str) -> bool {
    let mut digits = shown.replace("0x", "").to_ascii_lowercase();
    digits.retain(|character| character.is_ascii_hexdigit());
    // The alphabet for URLs differs in these two characters.
    let standard_base64 = shown.replace('-', "+").replace('_', "/");
    secret.as_bytes().windows(secret.len().min(PART_LENGTH)).any(|part| {
        let decimal: Vec<_> = part.iter().map(u8::to_string).collect();
        let hexadecimal: Vec<_> = part.iter().map(|byte| format!("{byte:02x}")).collect();
        shown.contains(&*String::from_utf8_lossy(part))
            || digits.contains(&decimal.concat())
            || digits.contains(&hexadecimal.concat())
            || (0..3).any(|offset| standard_base64.contains(&base64_at(offset, part)))
    })
}

/// Returns the characters that `part` causes in Base64 if `offset` other bytes come before it.
///
/// Base64 encodes groups of three bytes, so the same bytes look different at the offsets 0 to 2. A
/// character stands for six bits, and is left out if some of those belong to a neighbouring byte.
fn base64_at(offset: usize, part: &[u8]) -> String {
    let encoded = STANDARD_NO_PAD.encode([&vec![0; offset], part].concat());
    let first_bit = 8 * offset;
    let end_bit = first_bit + 8 * part.len();
    encoded[first_bit.div_ceil(6)..end_bit / 6].to_owned()
}
