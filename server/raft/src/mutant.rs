//! Mutants: deliberate bugs that show that the tests can detect them. Enabling one requires `--features mutants`.
//!
//! The crate `evenkeel-mutants` has the table that declares them.

pub use evenkeel_mutants::Mutant;

/// Injects a mutant. Deleting the statement leaves the correct program.
///
/// Unless the calling crate has its feature `mutants` enabled, the statement generates no code. It then only names the
/// set of mutants, so that a parameter or field that carries the set does not count as unused.
///
/// | Statement | Effect if the mutant `Name` is in `set` |
/// |---|---|
/// | `mutant!(set, Name => action);` | Runs `action`, which is often a `return` |
/// | `mutant!(set, Name => let x = value);` | Shadows the variable `x`, or a tuple of variables |
/// | `mutant!(set, Name, when a => action);` | Acts, and counts as reached, only if `a` is true |
/// | `mutant!(set, Name, differs b => action);` | Counts as reached, but acts only if `b` is true |
/// | `mutant!(set, enabled Name => action);` | Counts nothing, because `action` calls [`Mutants::bites`] itself |
///
/// `when` can precede `differs`, and can follow `enabled`. Several names after `enabled` are separated by `|`.
/// `mutant!(let x = value);` saves a value for a later `mutant!` statement.
#[macro_export]
macro_rules! mutant {
    (@act $set:expr, $is_active:expr, let $variable:tt = $value:expr) => {
        let _ = &$set;
        #[cfg(feature = "mutants")]
        let $variable = if $is_active { $value } else { $variable };
    };
    (@act $set:expr, $is_active:expr, $action:expr) => {
        let _ = &$set;
        #[cfg(feature = "mutants")]
        if $is_active {
            $action;
        }
    };
    (let $variable:ident = $value:expr) => {
        #[cfg(feature = "mutants")]
        let $variable = $value;
    };
    ($set:expr, enabled $($name:ident)|+ $(, when $when:expr)? => $($action:tt)+) => {
        $crate::mutant!(
            @act $set,
            [$($crate::Mutant::$name),+].into_iter().any(|mutant| $set.has(mutant)) $(&& $when)?,
            $($action)+
        );
    };
    ($set:expr, $name:ident $(, when $when:expr)? $(, differs $differs:expr)? => $($action:tt)+) => {
        $crate::mutant!(
            @act $set,
            $set.has($crate::Mutant::$name) $(&& $when)? && $set.bites($crate::Mutant::$name, || true $(&& $differs)?),
            $($action)+
        );
    };
}

/// The set of mutants enabled in one member. Without the `mutants` feature, this type has no size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mutants {
    #[cfg(feature = "mutants")]
    set: [u64; Mutant::ALL.len().div_ceil(64)],
}

impl Mutants {
    /// The empty set.
    pub const NONE: Mutants = Mutants {
        #[cfg(feature = "mutants")]
        set: [0; _],
    };

    /// Returns this set with `mutant` added.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub const fn with(mut self, mutant: Mutant) -> Mutants {
        self.set[mutant as usize / 64] |= 1 << (mutant as u16 % 64);
        self
    }

    /// Returns whether `mutant` is enabled. Without the `mutants` feature, this is the constant `false`.
    #[inline]
    pub const fn has(self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        {
            self.set[mutant as usize / 64] & (1 << (mutant as u16 % 64)) != 0
        }
        #[cfg(not(feature = "mutants"))]
        {
            let _ = mutant;
            false
        }
    }

    /// Like [`Mutants::has`], and also counts that the mutant was reached. Call it where the mutant acts.
    #[inline]
    pub fn on(self, mutant: Mutant) -> bool {
        self.bites(mutant, || true)
    }

    /// Like [`Mutants::on`], but returns true only if `differs` reports that the mutant changes the behavior here.
    #[inline]
    pub fn bites(self, mutant: Mutant, differs: impl FnOnce() -> bool) -> bool {
        if !self.has(mutant) {
            return false;
        }
        let differs = differs();
        #[cfg(feature = "mutants")]
        evenkeel_mutants::count(mutant, differs);
        differs
    }
}
