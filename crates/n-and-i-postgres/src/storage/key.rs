//! The types that can be a table's key.

/// A key of a [`PostgresStorage`](crate::PostgresStorage).
///
/// | key | column |
/// |---|---|
/// | `i8`, `u8`, `i16` | `smallint` |
/// | `u16`, `i32` | `integer` |
/// | `u32`, `i64` | `bigint` |
/// | `u64`, `i128` | `numeric` |
/// | `String`, `Box<str>`, `Arc<str>` | `text`: without NUL, and up to about 2,700 bytes |
/// | `uuid::Uuid` | `uuid` |
///
/// For a key type of your own, delegate to a field:
///
/// ```
/// struct AccountId(i64);
///
/// impl n_and_i_postgres::PostgresKey for AccountId {
///     const SQL_TYPE: &str = i64::SQL_TYPE;
///
///     fn to_text(&self) -> String {
///         self.0.to_text()
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a `PostgresKey`",
    label = "expected a key that is an integer, a `String` or a `Uuid`",
    note = "for a type of your own, implement `PostgresKey` and delegate to a field"
)]
pub trait PostgresKey {
    /// The type of the column `key`, as PostgreSQL prints it.
    const SQL_TYPE: &'static str;

    /// Returns the key in PostgreSQL's text format for [`SQL_TYPE`](Self::SQL_TYPE), without
    /// quotes. Different keys must map to different values of that SQL type.
    fn to_text(&self) -> String;
}

macro_rules! keys {
    ($sql_type:literal: $($key:ty),+) => {$(
        impl PostgresKey for $key {
            const SQL_TYPE: &'static str = $sql_type;

            fn to_text(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

keys!("smallint": i8, u8, i16);
keys!("integer": u16, i32);
keys!("bigint": u32, i64);
keys!("numeric": u64, i128);
keys!("text": String, Box<str>, std::sync::Arc<str>);
keys!("uuid": uuid::Uuid);
