//! A module of each suite's crate. The variable `MUTANT` selects a mutant by its number. Without
//! it, each mutant that a test reaches is printed once. Nothing here allocates, since tests count
//! allocations.

use core::ffi::{c_char, c_int};
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering::Relaxed};

unsafe extern "C" {
    fn getenv(name: *const c_char) -> *const c_char;
    fn atoi(text: *const c_char) -> c_int;
}

const UNREAD: i32 = -2;
const NONE: i32 = -1;

static SELECTED: AtomicI32 = AtomicI32::new(UNREAD);
static REACHED: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

/// A `const fn` has its mutants only at run time.
#[inline(always)]
pub(crate) const fn is_selected(number: u16) -> bool {
    const fn at_compile_time(_: u16) -> bool {
        false
    }
    core::intrinsics::const_eval_select((number,), at_compile_time, at_run_time)
}

#[inline(always)]
fn at_run_time(number: u16) -> bool {
    !REACHED[number as usize].load(Relaxed) && reach(number)
}

/// Runs once for each mutant that is not selected.
#[cold]
fn reach(number: u16) -> bool {
    if SELECTED.load(Relaxed) == UNREAD {
        // SAFETY: the name ends with a zero byte, and no test changes the environment.
        let text = unsafe { getenv(c"MUTANT".as_ptr()) };
        // SAFETY: `getenv` returns null, or a string that ends with a zero byte.
        SELECTED.store(if text.is_null() { NONE } else { unsafe { atoi(text) } }, Relaxed);
    }
    match SELECTED.load(Relaxed) {
        NONE => writeln!(std::io::stderr(), "reached mutant {number}").expect("stderr is open"),
        selected if selected == i32::from(number) => return true,
        _ => {}
    }
    REACHED[usize::from(number)].store(true, Relaxed);
    false
}

/// The result of a function that returns `impl Iterator`: its mutants have other types.
#[derive(Clone)]
pub(crate) enum Either<A, B> {
    Original(A),
    Mutant(B),
}

impl<A: Iterator, B: Iterator<Item = A::Item>> Either<A, B> {
    /// With these bounds, the compiler reports a wrong item in the mutant, not in the signature.
    pub(crate) fn mutant(iterator: B) -> Self {
        Self::Mutant(iterator)
    }
}

impl<A: Iterator, B: Iterator<Item = A::Item>> Iterator for Either<A, B> {
    type Item = A::Item;

    fn next(&mut self) -> Option<A::Item> {
        match self {
            Self::Original(it) => it.next(),
            Self::Mutant(it) => it.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Original(it) => it.size_hint(),
            Self::Mutant(it) => it.size_hint(),
        }
    }
}

impl<A: ExactSizeIterator, B: ExactSizeIterator<Item = A::Item>> ExactSizeIterator
    for Either<A, B>
{
}
