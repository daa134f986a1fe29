//! Converts between values and JSON, with errors that quote no part of a value.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Serializes a value, and checks that the JSON can be deserialized again.
///
/// That is not always so. For example, serde writes NaN as `null`, which it cannot read back as a
/// float. If we stored that, the key could not be loaded once its partition moves to another
/// worker.
pub(super) fn encode<V: Serialize + DeserializeOwned>(value: &V) -> Result<String, String> {
    let json = serde_json::to_string(value).map_err(|error| error.to_string())?;
    decode::<V>(&json)?;
    Ok(json)
}

pub(super) fn decode<V: DeserializeOwned>(json: &str) -> Result<V, String> {
    serde_json::from_str(json).map_err(|error| {
        let message = error.to_string();
        // These messages cannot leak a value: syntax errors have fixed texts, and the name of a
        // missing field comes from the Rust type. Any other message may quote the JSON, so we
        // replace it.
        if !error.is_data() || message.starts_with("missing field `") {
            return message;
        }
        match error.line() {
            // serde has no position for a type that it reads from a buffer, such as a tagged enum.
            0 => "the JSON does not fit the type".to_owned(),
            line => {
                format!("the JSON does not fit the type at line {line} column {}", error.column())
            }
        }
    })
}
