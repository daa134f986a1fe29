//! The check for leaked secrets finds each encoding, and nothing in harmless output.

use n_and_i_core_support::damage::reveals;

#[test]
fn a_secret_is_found_as_text_and_as_numbers() {
    let bytes = b"user:sesame!";
    for shown in [
        "user:sesame!",
        &format!("{bytes:?}"),
        &format!("{bytes:#?}"),
        &format!("{bytes:x?}"),
        &format!("{bytes:#X?}"),
        "757365723a736573616d6521",
        "73:65:73:61:6D:65",
        "%73%65%73%61%6D%65",
        r"\x73\x65\x73\x61\x6d\x65",
    ] {
        assert!(reveals(shown, "sesame"), "{shown}");
        assert!(!reveals(shown, "sesamo"), "{shown}");
    }
}

#[test]
fn a_short_secret_is_found_in_base64_at_each_offset() {
    // "47114!", ":47114!" and "a:47114!".
    for shown in ["NDcxMTQh", "OjQ3MTE0IQ==", "YTo0NzExNCE="] {
        assert!(reveals(shown, "47114"), "{shown}");
        assert!(!reveals(shown, "47214"), "{shown}");
    }
}

#[test]
fn a_secret_is_found_in_both_alphabets_of_base64() {
    for shown in ["YWI/Y2Q+", "YWI_Y2Q-"] {
        assert!(reveals(shown, "ab?cd>"), "{shown}");
    }
}

#[test]
fn eight_bytes_of_a_long_secret_are_enough() {
    let secret = "correct horse battery staple";
    for shown in ["rse batt", &format!("{:?}", b"rse batt"), "cnNlIGJhdHQ="] {
        assert!(reveals(shown, secret), "{shown}");
    }
    assert!(!reveals("rse bat", secret));
}
