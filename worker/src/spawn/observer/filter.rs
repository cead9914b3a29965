//! The system calls that name paths, and the seccomp filter that stops a process at them.

use std::io;

use libc::{
    BPF_ABS, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W, c_long, sock_filter,
};

/// The fourth argument, which `execve` ignores, by which the first program of a task passes the filter. Its
/// tracer is not ready then.
pub(in crate::spawn) const UNSEEN_EXEC: u32 = 0x5eed_0b5e;

#[cfg(target_arch = "x86_64")]
pub(super) const ARCHITECTURE: u32 = 0xc000_003e;
#[cfg(not(target_arch = "x86_64"))]
pub(super) const ARCHITECTURE: u32 = 0xc000_00b7;

/// The offsets in `struct seccomp_data`. Both architectures begin an argument with its low half.
const NUMBER_AT: u32 = 0;
const ARCHITECTURE_AT: u32 = 4;
const ARGUMENTS_AT: u32 = 16;

/// The positions of the arguments that name a path: a descriptor of its folder, if any, and the text.
#[derive(Clone, Copy, Debug)]
pub(super) struct PathAt {
    pub(super) folder: Option<usize>,
    pub(super) text: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    /// The flags follow the path.
    Open(PathAt),
    /// A pointer to the flags follows the path.
    OpenWithStruct(PathAt),
    Look(PathAt),
    Execute(PathAt),
    /// Its first argument is the descriptor of a folder.
    List,
    Make(PathAt),
    Change(PathAt),
    /// It gives a file a second or another name.
    Name {
        from: PathAt,
        to: PathAt,
        keeps_first: bool,
    },
    /// Its first argument is the target.
    MakeLink(PathAt),
    /// It does not work in a traced process.
    Trace,
    /// Later opens may be no system calls.
    BeginRing,
}

const fn plain(text: usize) -> PathAt {
    PathAt { folder: None, text }
}

const fn at(folder: usize) -> PathAt {
    PathAt { folder: Some(folder), text: folder + 1 }
}

const CALLS: &[(c_long, Call)] = &[
    (libc::SYS_openat, Call::Open(at(0))),
    (libc::SYS_newfstatat, Call::Look(at(0))),
    (libc::SYS_statx, Call::Look(at(0))),
    (libc::SYS_faccessat, Call::Look(at(0))),
    (libc::SYS_faccessat2, Call::Look(at(0))),
    (libc::SYS_readlinkat, Call::Look(at(0))),
    (libc::SYS_chdir, Call::Look(plain(0))),
    (libc::SYS_openat2, Call::OpenWithStruct(at(0))),
    (libc::SYS_execve, Call::Execute(plain(0))),
    (libc::SYS_execveat, Call::Execute(at(0))),
    (libc::SYS_getdents64, Call::List),
    (libc::SYS_mkdirat, Call::Make(at(0))),
    (libc::SYS_mknodat, Call::Make(at(0))),
    (libc::SYS_unlinkat, Call::Change(at(0))),
    (libc::SYS_truncate, Call::Change(plain(0))),
    (libc::SYS_renameat2, Call::Name { from: at(0), to: at(2), keeps_first: false }),
    (libc::SYS_linkat, Call::Name { from: at(0), to: at(2), keeps_first: true }),
    (libc::SYS_symlinkat, Call::MakeLink(at(1))),
    (libc::SYS_ptrace, Call::Trace),
    (libc::SYS_clone, Call::Trace),
    (libc::SYS_io_uring_setup, Call::BeginRing),
];

#[cfg(target_arch = "x86_64")]
const OLDER_CALLS: &[(c_long, Call)] = &[
    (libc::SYS_open, Call::Open(plain(0))),
    (libc::SYS_stat, Call::Look(plain(0))),
    (libc::SYS_lstat, Call::Look(plain(0))),
    (libc::SYS_access, Call::Look(plain(0))),
    (libc::SYS_readlink, Call::Look(plain(0))),
    (libc::SYS_getdents, Call::List),
    (libc::SYS_creat, Call::Make(plain(0))),
    (libc::SYS_mkdir, Call::Make(plain(0))),
    (libc::SYS_mknod, Call::Make(plain(0))),
    (libc::SYS_unlink, Call::Change(plain(0))),
    (libc::SYS_rmdir, Call::Change(plain(0))),
    (libc::SYS_rename, Call::Name { from: plain(0), to: plain(1), keeps_first: false }),
    (libc::SYS_renameat, Call::Name { from: at(0), to: at(2), keeps_first: false }),
    (libc::SYS_link, Call::Name { from: plain(0), to: plain(1), keeps_first: true }),
    (libc::SYS_symlink, Call::MakeLink(plain(1))),
];

/// The crate `libc` lacks this number of `renameat`.
#[cfg(not(target_arch = "x86_64"))]
const OLDER_CALLS: &[(c_long, Call)] =
    &[(38, Call::Name { from: at(0), to: at(2), keeps_first: false })];

pub(super) fn call_with(number: u64) -> Option<Call> {
    CALLS
        .iter()
        .chain(OLDER_CALLS)
        .find(|(known, _)| *known as u64 == number)
        .map(|(_, call)| *call)
}

pub(in crate::spawn) struct Filter(Vec<sock_filter>);

fn statement(code: u32, value: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k: value }
}

/// Skips this many instructions if the test holds, and otherwise that many.
fn jump(test: u32, value: u32, if_true: usize, if_false: usize) -> sock_filter {
    sock_filter {
        jt: if_true as u8,
        jf: if_false as u8,
        ..statement(BPF_JMP | test | BPF_K, value)
    }
}

impl Filter {
    pub(in crate::spawn) fn new() -> Filter {
        let load = |offset| statement(BPF_LD | BPF_W | BPF_ABS, offset);
        let argument = |position: u32| load(ARGUMENTS_AT + 8 * position);
        let stop = statement(BPF_RET | BPF_K, libc::SECCOMP_RET_TRACE);
        let allow = statement(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW);
        let allow_if =
            |position, test, value| vec![argument(position), jump(test, value, 0, 1), allow, stop];
        let mut program =
            vec![load(ARCHITECTURE_AT), jump(BPF_JEQ, ARCHITECTURE, 1, 0), stop, load(NUMBER_AT)];
        for (number, _) in CALLS.iter().chain(OLDER_CALLS) {
            let verdict = match *number {
                // With this flag they are `fstat`, which names no path.
                libc::SYS_newfstatat => allow_if(3, BPF_JSET, libc::AT_EMPTY_PATH as u32),
                libc::SYS_statx => allow_if(2, BPF_JSET, libc::AT_EMPTY_PATH as u32),
                libc::SYS_execve => allow_if(3, BPF_JEQ, UNSEEN_EXEC),
                // A sanitizer starts such a process. Without a tracer, its calls would fail.
                libc::SYS_clone => {
                    vec![
                        argument(0),
                        jump(BPF_JSET, libc::CLONE_UNTRACED as u32, 0, 1),
                        stop,
                        allow,
                    ]
                }
                _ => vec![stop],
            };
            program.push(jump(BPF_JEQ, *number as u32, 0, verdict.len()));
            program.extend(verdict);
        }
        program.push(allow);
        Filter(program)
    }

    /// Has the parent trace this process, and puts it under the filter. It does not allocate.
    pub(in crate::spawn) fn enter(&self) -> io::Result<()> {
        let program =
            libc::sock_fprog { len: self.0.len() as u16, filter: self.0.as_ptr().cast_mut() };
        // Without this flag, kernels before 5.16 slow the process down to guard it against speculation.
        let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // SAFETY: the kernel only reads the program, which outlives the call.
        let install = || unsafe {
            libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER,
                flags,
                &raw const program,
            ) == 0
        };
        // SAFETY: this request takes no pointers.
        let is_traced = unsafe {
            libc::syscall(libc::SYS_ptrace, libc::PTRACE_TRACEME as c_long, 0, 0, 0) == 0
        };
        // Only root may have a filter and keep its setuid programs.
        if is_traced && (install() || rustix::thread::set_no_new_privs(true).is_ok() && install()) {
            return Ok(());
        }
        Err(io::Error::last_os_error())
    }
}
