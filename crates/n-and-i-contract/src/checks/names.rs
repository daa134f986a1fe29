//! Group names that a registry might confuse.

use crate::group::Group;

/// Returns prefixes and names that collide if concatenated, case-folded or trimmed.
pub(crate) fn similar<R, T>(group: &Group<'_, R, T>) -> [(String, String); 7] {
    let name = group.config.name().to_owned();
    let prefix = group.config.prefix().to_owned();
    [
        (prefix.clone(), format!("{name}-")),
        (prefix.clone(), name.to_uppercase()),
        (prefix.clone(), format!("{name} ")),
        (prefix.clone(), format!("x{name}")),
        (format!("{prefix}x"), name.clone()),
        (format!("{prefix}X"), name.clone()),
        (format!("{prefix}x:"), name.clone()),
    ]
}
