//! The machine the process runs on: its name, its limits, who started the process.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The machine's own name, `localhost` when it has none.
pub fn host_name() -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    if name.is_empty() {
        "localhost".to_owned()
    } else {
        name
    }
}

/// The process that started this one, or, when that one is gone, who looks after its orphans.
pub fn parent_process() -> Option<i32> {
    rustix::process::getppid().map(|id| id.as_raw_nonzero().get())
}

/// Lets the calling thread run before others that want the processor, where the system allows it to
/// this process. For threads that are short of time and need little of it: on a machine with too much to
/// do they would be late otherwise, and be taken for dead.
pub fn prefer_this_thread() {
    // Not allowed without a right to it: then it stays one of many.
    let _ = rustix::process::setpriority_process(None, PREFERRED);
}

/// How nice a preferred thread is to others.
const PREFERRED: i32 = -10;

/// Whether the other end of a pipe is still there; true for all that is no pipe.
pub fn has_reader(pipe: &impl AsFd) -> bool {
    let mut asked = [PollFd::new(pipe, PollFlags::empty())];
    let at_once = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    let has_news = poll(&mut asked, Some(&at_once)).is_ok_and(|count| count > 0);
    let is_gone = |one: &PollFd<'_>| one.revents().contains(PollFlags::ERR);
    !(has_news && asked.iter().any(is_gone))
}

/// Has a TCP socket whose other end is on this machine send without pacing: there is no link to spare. Where a
/// system paces all sockets (BBR), its timers cost as much as the sending itself.
pub fn send_unpaced(socket: &impl AsFd) {
    // Linux always has this one, and allows it to everybody unless told otherwise: then it stays as it is.
    let _ = rustix::net::sockopt::set_tcp_congestion(socket, "reno");
}

/// Raises the limit of open files to what the system allows: descriptors are cheap, running out of
/// them is not.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // Where it is not allowed, what is in force must do.
    let _ = setrlimit(Resource::Nofile, raised);
}

/// How many files and sockets the process may have open.
pub fn descriptor_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    })
}

/// Whether a socket got one of the last descriptors, which a node's files need more than one client
/// more. (The system always gives the lowest one that is free.)
pub fn has_last_descriptor(socket: &impl AsFd) -> bool {
    let limit = descriptor_limit();
    let kept = (limit / 8).min(LAST_DESCRIPTORS);
    usize::try_from(socket.as_fd().as_raw_fd()).is_ok_and(|descriptor| descriptor >= limit - kept)
}

/// Descriptors that no client gets.
const LAST_DESCRIPTORS: usize = 1000;

/// Whether an operation failed only because the process, or the machine, has too many files open.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

#[cfg(test)]
mod tests {
    use rustix::net::{AddressFamily, SocketType, socket, sockopt};

    use super::*;

    #[test]
    fn an_unpaced_socket_leaves_the_systems_congestion_control() {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        send_unpaced(&socket);
        assert_eq!(sockopt::tcp_congestion(&socket).unwrap(), "reno");
    }
}
