//! What the harness says when the machine refuses a call.
//!
//! A sysctl, a capability, a seccomp profile and AppArmor all cause the same errno, so we do not guess
//! which of them it was. The error names the call, and its advice works whichever of them is the cause.

use std::sync::LazyLock;
use std::{fs, io};

/// Whether root has started this program. In a user namespace, every user looks like root, so the code that
/// enters one must call this function first.
pub fn is_root() -> bool {
    static IS_ROOT: LazyLock<bool> = LazyLock::new(|| nix::unistd::geteuid().is_root());
    *IS_ROOT
}

/// How to get all privileges and devices that the harness can use.
pub(crate) fn remedy() -> &'static str {
    if is_root() {
        "in a container, use `docker run --privileged`"
    } else {
        "use `sudo`, or in a container `docker run --privileged --user root`"
    }
}

/// Describes the error of a call. If it was denied, adds the AppArmor profile that confines this process.
pub(crate) fn with_profile(error: &io::Error) -> String {
    let label = fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_default();
    match label.trim_end().strip_suffix(" (enforce)") {
        Some(profile) if error.kind() == io::ErrorKind::PermissionDenied => {
            format!("{error}, under the AppArmor profile {profile}")
        }
        Some(_) | None => error.to_string(),
    }
}
