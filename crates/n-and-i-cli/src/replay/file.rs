//! Reads the file of recorded load, up to a limit on its size.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit on the file's size. Parsing takes several times the size in memory.
const MOST_BYTES: u64 = 2 << 30;

pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    read_at_most(file, size, MOST_BYTES)?.ok_or_else(|| {
        io::Error::other(
            "must be at most 2 GiB, because reading it takes several times its size in memory; \
             use fewer keys or minutes",
        )
    })
}

/// Returns all of `input`, or `None` if it has more than `limit` bytes. `size` is only a hint,
/// because a pipe reports 0.
fn read_at_most(input: impl Read, size: u64, limit: u64) -> io::Result<Option<Vec<u8>>> {
    if size > limit {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(size).unwrap_or(0))?;
    let mut input = input.take(limit + 1);
    input.read_to_end(&mut bytes)?;
    Ok(if input.limit() > 0 { Some(bytes) } else { None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_limit_applies_to_input_of_unknown_size() {
        for size in [0, 4] {
            assert_eq!(read_at_most(&b"1234"[..], size, 4).unwrap().unwrap(), b"1234");
        }
        assert_eq!(read_at_most(io::repeat(b'1'), 0, 4).unwrap(), None);
    }
}
