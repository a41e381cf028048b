//! The locks that this crate uses. In tests, shuttle can switch threads at every lock, so the tests explore
//! interleavings of the production code.

#[cfg(not(test))]
pub(crate) use parking_lot::{Mutex, RwLock};

#[cfg(test)]
pub(crate) use explored::{Mutex, RwLock, under_shuttle};

#[cfg(test)]
mod explored {
    use std::cell::Cell;

    use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};
    use shuttle::scheduler::RandomScheduler;
    use shuttle::{Config, Runner};

    thread_local! {
        /// True while shuttle runs a test. All of shuttle's threads see this value, because they share one real thread.
        static EXPLORING: Cell<bool> = const { Cell::new(false) };
    }

    /// Runs a test under shuttle with this number of random schedules, which follow from `TEST_SEED`.
    pub(crate) fn under_shuttle(schedules: usize, test: impl Fn() + Send + Sync + 'static) {
        let seed = std::env::var("TEST_SEED").map_or(0, |seed| seed.parse().expect("TEST_SEED is a number"));
        // The output appears only if the test fails.
        println!("TEST_SEED={seed}");
        EXPLORING.set(true);
        Runner::new(RandomScheduler::new_from_seed(seed, schedules), Config::default()).run(test);
        EXPLORING.set(false);
    }

    fn acquire<G>(try_lock: impl Fn() -> Option<G>, lock: impl FnOnce() -> G) -> G {
        if !EXPLORING.get() {
            return lock();
        }
        loop {
            shuttle::thread::yield_now();
            if let Some(guard) = try_lock() {
                return guard;
            }
        }
    }

    #[derive(Debug, Default)]
    pub(crate) struct Mutex<T>(parking_lot::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(parking_lot::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
            acquire(|| self.0.try_lock(), || self.0.lock())
        }
    }

    #[derive(Debug, Default)]
    pub(crate) struct RwLock<T>(parking_lot::RwLock<T>);

    impl<T> RwLock<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(parking_lot::RwLock::new(value))
        }

        pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
            acquire(|| self.0.try_read(), || self.0.read())
        }

        pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
            acquire(|| self.0.try_write(), || self.0.write())
        }
    }
}
