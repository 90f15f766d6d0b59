//! Locking that ignores poisoning.
//!
//! A supervisor restarts an actor that panics, and the new incarnation uses the same shared state. A poisoned
//! lock would make it, and every other user of that lock, panic too. Use these functions only for state that
//! stays consistent if a holder panics.

use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Locks a mutex, even if an earlier holder panicked.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Borrows the value of a mutex that is not shared, even if an earlier holder panicked.
#[inline]
pub fn get_mut<T>(mutex: &mut Mutex<T>) -> &mut T {
    mutex.get_mut().unwrap_or_else(PoisonError::into_inner)
}

/// Locks for reading, even if an earlier writer panicked.
#[inline]
pub fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

/// Locks for writing, even if an earlier writer panicked.
#[inline]
pub fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn poisoned_locks_keep_their_values() {
        let (mut mutex, shared) = (Mutex::new(1), RwLock::new(1));
        let panicked = catch_unwind(|| {
            let (mut first, mut second) = (lock(&mutex), write(&shared));
            (*first, *second) = (2, 3);
            panic!("while holding both locks");
        });
        assert!(panicked.is_err() && mutex.is_poisoned() && shared.is_poisoned());
        assert_eq!(*lock(&mutex), 2);
        assert_eq!(*get_mut(&mut mutex), 2);
        *write(&shared) += 1;
        assert_eq!(*read(&shared), 4);
    }
}
