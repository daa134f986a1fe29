//! Size limits for the pairs machine, its inputs and its outputs.

use n_and_i_core::{Diagnostic, Job, Lease, Machine, Output, Reply, Share};

#[test]
fn a_machine_and_its_values_are_small() {
    let sizes = [
        ("Machine", size_of::<Machine>(), 400),
        ("Output", size_of::<Output>(), 56),
        ("Diagnostic", size_of::<Diagnostic>(), 40),
        ("Lease", size_of::<Lease>(), 48),
        ("Job", size_of::<Job>(), 40),
        ("Share", size_of::<Share>(), 16),
        ("Reply", size_of::<Reply>(), 64),
    ];
    for (name, size, most) in sizes {
        assert!(size <= most, "{name} takes {size} bytes, at most {most} are to be");
    }
}
