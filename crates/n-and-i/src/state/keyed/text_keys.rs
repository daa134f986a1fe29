//! Calls that take a text key as `&str`.
//!
//! They are separate methods because a generic key parameter would turn off deref coercion and
//! inference, on which arguments such as `&Path<String>` and `&name.into()` rely.

use super::{KeyedState, StateError, Storage, Watch};

impl<S: Storage<Key = String>> KeyedState<S> {
    /// Calls [`update`](Self::update) with a copy of `key`.
    ///
    /// ```
    /// # use n_and_i::{BoxError, KeyedState, Storage};
    /// # async fn example(
    /// #     stock: KeyedState<impl Storage<Key = String, Value = u64>>,
    /// # ) -> Result<(), BoxError> {
    /// let reserve = stock.update_str("sku-17", |count| {
    ///     *count = count.checked_sub(1).ok_or("sold out")?;
    ///     Ok::<_, &str>(*count)
    /// });
    /// match reserve.await? {
    ///     Ok(count) => println!("the reservation is stored, and {count} are left"),
    ///     Err(reason) => println!("the closure has refused the change: {reason}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for `update`.
    pub async fn update_str<T, E>(
        &self,
        key: &str,
        change: impl FnOnce(&mut S::Value) -> Result<T, E>,
    ) -> Result<Result<T, E>, StateError> {
        self.update(&key.to_owned(), change).await
    }

    /// Calls [`read`](Self::read) with a copy of `key`.
    ///
    /// ```
    /// # use n_and_i::{KeyedState, StateError, Storage};
    /// # async fn example(
    /// #     stock: KeyedState<impl Storage<Key = String, Value = u64>>,
    /// # ) -> Result<(), StateError> {
    /// let is_in_stock = stock.read_str("sku-17", |count| *count > 0).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for `read`.
    pub async fn read_str<T>(
        &self,
        key: &str,
        view: impl FnOnce(&S::Value) -> T,
    ) -> Result<T, StateError> {
        self.read(&key.to_owned(), view).await
    }

    /// Calls [`watch`](Self::watch) with a copy of `key`.
    ///
    /// # Errors
    /// As for `watch`.
    pub async fn watch_str(&self, key: &str) -> Result<Watch<S>, StateError> {
        self.watch(&key.to_owned()).await
    }
}
