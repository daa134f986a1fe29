fn hash(key: impl AsRef<[u8]>) -> u32 {
    let [a, b, c, d, ..] = md5::compute(key).0;
    u32::from_be_bytes([a, b, c, d]) >> 4
}
