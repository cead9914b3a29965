//! Builds libzmq 4.3.5 with CURVE, to be linked into the program.
//!
//! `zmq-sys` asks `zeromq-src` 0.2 for a libzmq without libsodium. This package replaces that
//! crate and has the three functions that `zmq-sys` calls. See
//! `docs/internals/decisions/cluster/transport.md`.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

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

/// The headers of the standard library that most files of libzmq include.
const HEADERS: &str =
    "algorithm atomic condition_variable deque map mutex set sstream string vector";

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
    /// If a compiler fails.
    pub fn build(&mut self) {
        let out = PathBuf::from(variable("OUT_DIR"));
        let mut flags = env::var("CXXFLAGS").unwrap_or_default();
        flags.extend(LINUX.iter().map(|name| format!(" -D{name}")));
        flags.extend(compiled_header(&out).map(|it| format!(" -include {it}")));
        // SAFETY: the build script of `zmq-sys` calls this on its only thread.
        unsafe { env::set_var("CXXFLAGS", flags) };
        // Cargo builds the dependencies of a build script, and so libsodium, for this machine.
        let mut sodium = PathBuf::from(env!("DEP_SODIUM_LIB"));
        if variable("HOST") != variable("TARGET") {
            sodium = sodium_for_target(&sodium.join("../../source/libsodium-stable"), &out);
        }
        let sodium = LibLocation::new(sodium, env!("DEP_SODIUM_INCLUDE"));
        sources::Build::new().with_libsodium(Some(sodium)).build();
    }
}

/// Has GCC parse the standard headers once, which halves the time of most files. Returns the path to include.
fn compiled_header(out: &Path) -> Option<String> {
    let compiler = cc::Build::new().cpp(true).std("c++11").get_compiler();
    // Spaces separate the words of CXXFLAGS.
    let header = out.join("standard.hpp").to_str().filter(|it| !it.contains(' '))?.to_owned();
    if !compiler.is_like_gnu() {
        return None;
    }
    let text: String = HEADERS.split(' ').map(|name| format!("#include <{name}>\n")).collect();
    std::fs::write(&header, text).ok()?;
    let status = compiler.to_command().args(["-x", "c++-header", &header]).status().ok()?;
    status.success().then_some(header)
}

/// Builds a copy of libsodium's sources with the cross compiler. Returns the folder of the library.
fn sodium_for_target(sources: &Path, out: &Path) -> PathBuf {
    let copy = out.join("sodium");
    _ = std::fs::remove_dir_all(&copy);
    run(Command::new("cp").arg("-a").args([sources, &copy]));
    run(Command::new("make").arg("distclean").current_dir(&copy));
    let compiler = cc::Build::new().opt_level(2).warnings(false).get_compiler();
    run(Command::new("./configure")
        .arg(format!("--host={}", variable("TARGET")))
        .args(["--enable-minimal", "--disable-shared", "--disable-dependency-tracking"])
        .env("CC", compiler.path())
        .env("CFLAGS", compiler.cflags_env())
        .current_dir(&copy));
    run(Command::new("make").env("MAKEFLAGS", variable("CARGO_MAKEFLAGS")).current_dir(&copy));
    copy.join("src/libsodium/.libs")
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| panic!("Cargo sets {name} for a build script"))
}

fn run(command: &mut Command) {
    assert!(command.status().is_ok_and(|it| it.success()), "{command:?} has failed");
}
