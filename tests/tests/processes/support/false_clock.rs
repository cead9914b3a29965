//! The variables with which libfaketime gives a process another clock, as words for `env`.

const PRELOAD: &str = "'LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1'";

/// Shifts the wall clock as `FAKETIME` or `FAKETIME_TIMESTAMP_FILE` says.
pub(crate) fn wall() -> String {
    format!(
        "{PRELOAD} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0 FAKETIME_CACHE_DURATION=1"
    )
}

/// Shifts all clocks by the content of the file `clock`.
pub(crate) fn all() -> String {
    format!(
        "{PRELOAD} FAKETIME_DONT_FAKE_MONOTONIC=0 FAKETIME_NO_CACHE=1 FAKETIME_TIMESTAMP_FILE=$PWD/clock"
    )
}
