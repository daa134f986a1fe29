fn hash(name: &str) -> u32 {
    let [a, b, c, d, ..] = md5::compute(name).0;
    u32::from_be_bytes([a, b, c, d]) >> 4
}
