//! Random numbers for workers' ids, idempotency keys and the stamps of the pairs protocol.

use super::error::RegistrationError;

/// Returns 128 random bits from the operating system.
pub(crate) fn random() -> Result<u128, RegistrationError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| RegistrationError::NotExecuted(error.to_string().into()))?;
    Ok(u128::from_be_bytes(bytes))
}
