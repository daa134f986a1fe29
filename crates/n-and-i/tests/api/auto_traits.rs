//! The auto traits of the drivers, which callers can rely on although no signature shows them.

use n_and_i::{Config, MemoryRegistry, discover, gateway};
use n_and_i_test_support::manual::Time;

/// Has two implementations for a type that is `Unpin`, so that a call is ambiguous and does not
/// compile.
trait NotUnpin<const IMPLEMENTATION: u8> {
    fn assert_not_unpin(&self) {}
}

impl<T> NotUnpin<1> for T {}
impl<T: Unpin> NotUnpin<2> for T {}

/// A driver that was released as `Unpin` would have to stay boxed.
#[test]
fn the_drivers_are_not_unpin() {
    let config = Config::partitioned("group", 7).unwrap();
    let (_, driver) = discover(MemoryRegistry::new(), Time::default(), config.clone());
    driver.assert_not_unpin();
    let (_, driver) = gateway(MemoryRegistry::new(), Time::default(), config);
    driver.assert_not_unpin();
}
