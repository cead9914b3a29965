//! Makes the C library's allocator reuse the buffers of blocks.
//!
//! By default glibc returns memory to the kernel once two blocks are free. A transfer has more than
//! that in flight, so the kernel would clear and map new pages for most blocks.

/// Sets the allocator's thresholds. Call it before any other thread starts.
pub(crate) fn keep_block_buffers() {
    #[cfg(target_env = "gnu")]
    {
        const BLOCK: libc::c_int = proto::limits::BLOCK_BYTES as libc::c_int;
        // SAFETY: `mallopt` takes no pointers, and no other thread allocates yet. If it fails,
        // transfers are only slower.
        unsafe {
            libc::mallopt(libc::M_MMAP_THRESHOLD, 4 * BLOCK);
            libc::mallopt(libc::M_TRIM_THRESHOLD, 8 * BLOCK);
        }
    }
}
