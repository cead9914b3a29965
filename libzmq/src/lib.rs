//! Builds libzmq 4.3.5 with CURVE, to be linked into the program.
//!
//! `zmq-sys` asks `zeromq-src` 0.2 for a libzmq without libsodium. This package replaces that
//! crate and has the three functions that `zmq-sys` calls. See
//! `docs/internals/decisions/cluster/transport.md`.

use std::env;

pub use sources::LibLocation;

/// Features of Linux that libzmq's own configure script would find. Without them its timers follow
/// the wall clock, descriptors leak into tasks, and TCP keepalive is silently off.
const LINUX: &[&str] = &[
    "HAVE_ACCEPT4",
    "HAVE_CLOCK_GETTIME",
    "ZMQ_HAVE_EVENTFD",
    "ZMQ_HAVE_EVENTFD_CLOEXEC",
    "ZMQ_HAVE_IFADDRS",
    "ZMQ_HAVE_O_CLOEXEC",
    "ZMQ_HAVE_PTHREAD_SETNAME_2",
    "ZMQ_HAVE_SOCK_CLOEXEC",
    "ZMQ_HAVE_SO_KEEPALIVE",
    "ZMQ_HAVE_TCP_KEEPCNT",
    "ZMQ_HAVE_TCP_KEEPIDLE",
    "ZMQ_HAVE_TCP_KEEPINTVL",
    "ZMQ_IOTHREAD_POLLER_USE_EPOLL_CLOEXEC",
];

/// A build of libzmq.
#[derive(Debug, Default)]
pub struct Build;

impl Build {
    /// Creates a build. It has no options.
    #[must_use]
    pub fn new() -> Build {
        Build
    }

    /// Has no effect: the build always has its own libsodium.
    pub fn with_libsodium(&mut self, _: Option<LibLocation>) -> &mut Build {
        self
    }

    /// Compiles libzmq, and tells cargo to link it and libsodium.
    ///
    /// # Panics
    /// If the compiler fails. Also in a cross build, because libsodium is built for the host.
    pub fn build(&mut self) {
        assert_eq!(env::var("HOST"), env::var("TARGET"), "build on a machine of the target's kind");
        let defines: String = LINUX.iter().map(|name| format!(" -D{name}")).collect();
        let flags = env::var("CXXFLAGS").unwrap_or_default() + &defines;
        // SAFETY: the build script of `zmq-sys` calls this on its only thread.
        unsafe { env::set_var("CXXFLAGS", flags) };
        let sodium = LibLocation::new(env!("DEP_SODIUM_LIB"), env!("DEP_SODIUM_INCLUDE"));
        sources::Build::new().with_libsodium(Some(sodium)).build();
    }
}
