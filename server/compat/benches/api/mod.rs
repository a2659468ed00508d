//! The notation in which the frozen programs list the public API.
//!
//! `api! { MODULE: ROWS }` expands to code that compiles only if the module has what each row names:
//!
//! | Row | The code |
//! |---|---|
//! | `use { A, b }` | imports these names |
//! | `fn { f(_, String) }` | calls these functions; `_` is an argument of any type |
//! | `impl T { f(_), C }`, `trait T { f(_), C }` | calls these methods and reads these constants |
//! | `struct T { a, b }` | builds the struct from exactly these fields |
//! | `fields T { a, b }` | names these fields, and allows more |
//! | `enum T { A, B(0), C(x, y) }` | matches exactly these variants, with these fields |
//! | `variants T { A, B(0) }` | matches these variants, and allows more |
//!
//! The rows do not check the types of fields, arguments and results. The `program` modules do, for the items that they use.

pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Stands for a value of any type.
pub fn any<T>() -> T {
    unreachable!("the frozen programs are never run")
}

macro_rules! api {
    ($($segment:ident)::+: $($kind:ident $($name:ident $(<$parameter:ty>)?)? { $($list:tt)* })*) => {
        const _: () = {
            use $($segment)::+ as module;
            use $crate::api::any;
            fn check() {
                $({ row!($kind $($name, module::$name $(<$parameter>)?)?; $($list)*); })*
            }
        };
    };
}

macro_rules! row {
    (use; $($name:ident),*) => {
        use module::{$($name as _),*};
    };
    (fn; $($name:ident($($argument:ty),*)),*) => {
        $(let _ = || module::$name($(any::<$argument>()),*);)*
    };
    (impl $name:ident, $type:ty; $($item:ident $(($($argument:ty),*))?),*) => {
        $(let _ = || <$type>::$item $(($(any::<$argument>()),*))?;)*
    };
    (trait $name:ident, $type:ty; $($list:tt)*) => {
        fn check<T: module::$name + 'static>() {
            row!(impl $name, T; $($list)*);
        }
    };
    (struct $name:ident, $type:ty; $($field:tt),*) => {
        let _: $type = module::$name { $($field: any()),* };
    };
    (fields $name:ident, $type:ty; $($field:tt),*) => {
        let module::$name { $($field: _,)* .. } = any::<$type>();
    };
    (enum $name:ident, $type:ty; $($variant:ident $(($($field:tt),*))?),*) => {
        match any::<$type>() {
            $(module::$name::$variant { $($($field: _),*)? } => {})*
        }
    };
    (variants $name:ident, $type:ty; $($variant:ident $(($($field:tt),*))?),*) => {
        match any::<$type>() {
            $(module::$name::$variant { $($($field: _),*)? } => {})*
            _ => {}
        }
    };
}
