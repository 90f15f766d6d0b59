//! The host and the process: host name, resource limits, scheduling priority and parent process.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::LazyLock;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Whether system calls that only Linux has are used. `ODEON_PORTABLE=1` in the environment selects the fallbacks of
/// other systems on Linux too, so that they can be tested there.
pub fn uses_linux_calls() -> bool {
    static USED: LazyLock<bool> = LazyLock::new(|| {
        cfg!(target_os = "linux")
            && std::env::var_os("ODEON_PORTABLE").is_none_or(|value| value != "1")
    });
    *USED
}

/// The host name, or `localhost` if none is set.
pub fn host_name() -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() { "localhost".to_owned() } else { name }
}

/// The id of the parent process. After the original parent exits, this is the process that adopts its orphans.
pub fn parent_process() -> Option<i32> {
    rustix::process::getppid().map(|id| id.as_raw_nonzero().get())
}

/// Raises the scheduling priority of the calling thread, if the process is permitted to. Use it for threads that have
/// tight deadlines and need little CPU time. On an overloaded machine they would otherwise miss their deadlines, and
/// the node would be considered dead.
pub fn prefer_this_thread() {
    // Elsewhere the call would apply to the whole process.
    if uses_linux_calls() {
        // Without the privilege, the thread keeps its priority.
        let _ = rustix::process::setpriority_process(None, PREFERRED);
    }
}

/// The nice value of a preferred thread.
const PREFERRED: i32 = -10;

/// Whether the read end of a pipe is still open. Also true for a descriptor that is not a pipe.
pub fn has_reader(pipe: &impl AsFd) -> bool {
    // macOS reports a closed pipe only when an event is requested, and as a hang-up.
    let mut asked = [PollFd::new(pipe, PollFlags::OUT)];
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    let has_news = poll(&mut asked, Some(&at_once)).is_ok_and(|count| count > 0);
    let is_gone = |one: &PollFd<'_>| one.revents().intersects(PollFlags::ERR | PollFlags::HUP);
    !(has_news && asked.iter().any(is_gone))
}

/// Disables pacing on a TCP socket whose peer is on this machine, where there is no network link to congest. If the
/// system paces all sockets (BBR), the pacing timers cost as much as the sending itself.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn send_unpaced(socket: &impl AsFd) {
    #[cfg(target_os = "linux")]
    if uses_linux_calls() {
        // Linux always has Reno. Where it is not permitted, the socket keeps its congestion control.
        let _ = rustix::net::sockopt::set_tcp_congestion(socket, "reno");
    }
}

/// Raises the limit of open files as far as the system allows.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(current) = current else {
        return;
    };
    // macOS reports no hard limit, but older versions reject values above `kern.maxfilesperproc`.
    let candidates =
        std::iter::successors(Some(maximum.unwrap_or(1 << 20)), |limit| Some(limit / 2));
    for limit in candidates.take_while(|limit| *limit > current) {
        let current = Some(limit);
        if setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok() {
            return;
        }
    }
}

/// Makes space for 65,536 file descriptors, which takes 0.5 MB of kernel memory. Call it before any thread is started.
/// Linux doubles the table on demand, and each doubling blocks the threads that open a file for 10 ms or more.
pub fn grow_descriptor_table() {
    raise_descriptor_limit();
    let last = descriptor_limit().min(1 << 16) as i32 - 1;
    // After a failure, the table still grows on demand.
    let _ = rustix::io::fcntl_dupfd_cloexec(io::stderr(), last);
}

/// The smaller of the limits on data and on address space (`ulimit -d`, `ulimit -v`), in bytes. Unlike a cgroup's
/// limit, they also count memory that is reserved and never used, such as most of a thread's stack.
pub fn reserved_memory_limit() -> Option<u64> {
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    limits.into_iter().flatten().min()
}

/// The limit on address space (`ulimit -v`), in bytes. Does not allocate.
pub fn address_space_limit() -> Option<u64> {
    getrlimit(Resource::As).current
}

/// Allows glibc's allocator one arena for each GiB of a limited address space. By default it has up to eight for each
/// core, and each reserves 64 MiB. Call it before any thread is started.
pub fn limit_malloc_arenas() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    #[expect(unsafe_code, reason = "rustix has no binding for mallopt")]
    if let Some(bytes) = address_space_limit() {
        // SAFETY: the call takes no pointer, and locks the allocator.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, (bytes >> 30).clamp(1, 64) as i32) };
    }
}

/// The number of cores for which to start threads: all, unless [`reserved_memory_limit`] is too low for their stacks.
pub fn usable_cores() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores_within(cores, reserved_memory_limit())
}

fn cores_within(cores: usize, limit_bytes: Option<u64>) -> usize {
    limit_bytes.map_or(cores, |bytes| (bytes / MEMORY_PER_CORE).max(2).min(cores as u64) as usize)
}

/// With this much for each core, the stacks of its threads take about 2% of the limit.
const MEMORY_PER_CORE: u64 = 128 << 20;

/// How many files and sockets the process may have open. On macOS, `kern.maxfilesperproc` can make that fewer than
/// `getrlimit` reports.
#[expect(unsafe_code, reason = "rustix has no binding for getdtablesize")]
pub fn descriptor_limit() -> usize {
    // SAFETY: the call has no arguments and changes nothing.
    usize::try_from(unsafe { libc::getdtablesize() }).unwrap_or(usize::MAX)
}

/// Whether a socket got one of the last file descriptors, which are reserved for the node's files and not for more
/// clients. The system always assigns the lowest free descriptor, so a high number means that few are left.
pub fn has_last_descriptor(socket: &impl AsFd) -> bool {
    let limit = descriptor_limit();
    let kept = (limit / 8).min(LAST_DESCRIPTORS);
    usize::try_from(socket.as_fd().as_raw_fd()).is_ok_and(|descriptor| descriptor >= limit - kept)
}

/// The most file descriptors that are withheld from clients.
const LAST_DESCRIPTORS: usize = 1000;

/// Whether an operation failed only because the process, or the machine, has too many files open.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::net::{AddressFamily, SocketType, socket, sockopt};

    use super::*;

    #[test]
    fn a_low_ulimit_reduces_the_cores_to_no_fewer_than_two() {
        assert_eq!(cores_within(192, None), 192);
        assert_eq!(cores_within(192, Some(1 << 40)), 192);
        assert_eq!(cores_within(192, Some(2 << 30)), 16);
        assert_eq!(cores_within(192, Some(100 << 20)), 2);
        assert_eq!(cores_within(1, Some(100 << 20)), 1);
    }

    #[test]
    fn the_descriptor_limit_is_the_one_that_the_system_enforces() {
        let limit = descriptor_limit();
        let beyond = rustix::io::fcntl_dupfd_cloexec(io::stderr(), limit as i32);
        assert_eq!(beyond.unwrap_err(), Errno::INVAL);
        assert_eq!(getrlimit(Resource::Nofile).current, Some(limit as u64));
    }

    #[test]
    fn an_unpaced_socket_leaves_the_systems_congestion_control() {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        let default = sockopt::tcp_congestion(&socket).unwrap();
        send_unpaced(&socket);
        let expected = if uses_linux_calls() { "reno" } else { &default };
        assert_eq!(sockopt::tcp_congestion(&socket).unwrap(), expected);
    }
}
