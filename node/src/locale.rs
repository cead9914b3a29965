//! Asks the C library for its locales.

use std::ffi::CString;

/// Returns true if programs of this machine can use a locale. Otherwise they silently take that of C.
#[must_use]
pub fn exists(name: &str) -> bool {
    let Ok(name) = CString::new(name) else { return false };
    // SAFETY: the name ends in a null. The result is freed once, and used for nothing else.
    unsafe {
        let locale = libc::newlocale(libc::LC_ALL_MASK, name.as_ptr(), std::ptr::null_mut());
        if !locale.is_null() {
            libc::freelocale(locale);
        }
        !locale.is_null()
    }
}

#[test]
fn the_locale_of_c_exists_and_a_made_up_one_does_not() {
    assert!(exists("C") && !exists("xx_YY.UTF-8"));
}
