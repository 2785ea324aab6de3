//! The binary's memory allocator on Linux. The library leaves the choice of an allocator to the application.
//!
//! glibc's allocator keeps the peak of each of its arenas, so a node would never return the memory of removed topics.
//! mimalloc with its default settings keeps most of that memory too. jemalloc returns slightly more than mimalloc as it is
//! configured here, but its build needs `make`. `malloc_trim` cannot be called without `unsafe`. mimalloc needs about 60 MiB
//! more address space than glibc, which matters only under `ulimit -d` and `ulimit -v`.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use mimalloc::MiMalloc;
use mimalloc::sys::mi_option_purge_delay;
use quorate::supervisor::Supervisor;
use quorate_runtime::allocator;
use quorate_runtime::memory::pressure;
use rustix::process::{Resource, getrlimit};

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// The variable that sets how much address space mimalloc reserves at a time.
const RESERVE_VARIABLE: &str = "MIMALLOC_ARENA_RESERVE";
/// How often a node returns its free memory to the operating system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// How often in that interval a node checks whether it is short of memory.
const PRESSURE_CHECKS: u32 = 20;

pub(crate) fn configure() {
    let subcommand = env::args_os().nth(1).unwrap_or_default();
    // The program that `quorate locks run` starts would inherit the allocator's variables.
    if subcommand != "locks" {
        reserve_little_under_limits();
    }
    if subcommand == "run" {
        avoid_huge_pages();
        release_regularly();
    }
}

/// mimalloc reserves up to 1 GiB at a time. `ulimit -d` and `ulimit -v` count that as used, so there might be no room left for
/// the stack of a thread. The first reservation precedes `main`, and only the environment can change it, so the process
/// executes its program again.
fn reserve_little_under_limits() {
    let is_limited = |resource| getrlimit(resource).current.is_some();
    let has_limit = is_limited(Resource::Data) || is_limited(Resource::As);
    if !has_limit || env::var_os(RESERVE_VARIABLE).is_some() {
        return;
    }
    let mut arguments = env::args_os();
    let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) else { return };
    // If this fails, the process continues with the large reservation, which most limits allow for.
    let _failed = Command::new(program)
        .arg0(name)
        .args(arguments)
        .env(RESERVE_VARIABLE, "32MiB")
        .env("MIMALLOC_ARENA_EAGER_COMMIT", "0")
        .env("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1")
        // The C library's allocator is hardly used, but would reserve 64 MiB for each thread.
        .env("MALLOC_ARENA_MAX", "1")
        .exec();
}

/// One live allocation would keep a transparent huge page of 2 MiB resident. The crate's feature `no_thp` is not used, since
/// the programs that `quorate locks run` starts would inherit its effect.
fn avoid_huge_pages() {
    mimalloc::option_set_enabled(mimalloc::sys::mi_option_allow_thp, false);
    let _unsupported = rustix::thread::disable_transparent_huge_pages(true);
}

/// mimalloc returns memory only in the course of later allocations, of which an idle node makes few. Each thread has to
/// give up its empty pages itself. Only this thread forces their return to the operating system, which may take long.
fn release_regularly() {
    let release = |_| {
        let purge_delay = mimalloc::option_get(mi_option_purge_delay);
        let mut is_short = false;
        loop {
            for _ in 0..PRESSURE_CHECKS {
                std::thread::sleep(RELEASE_INTERVAL / PRESSURE_CHECKS);
                if pressure::is_high(is_short) != is_short {
                    is_short = !is_short;
                    mimalloc::option_set(
                        mi_option_purge_delay,
                        if is_short { 0 } else { purge_delay },
                    );
                }
            }
            mimalloc::collect(true);
            allocator::begin_round(|| mimalloc::collect(false));
        }
    };
    // A node that cannot start a thread reports that when it starts the next one.
    let _refused = Supervisor::new("allocator").spawn_thread("memory release", release);
}
