//! Macros that generate the response types and the option builders.

/// Defines types that are converted from a protobuf message and have a getter for each field.
///
/// A field's kind is `bytes`, `str`, `[T]` for a list, `(T)` for an optional value, `{T}` for an enumeration, or a
/// numeric or Boolean type. `name = other` reads the field `name` from the protobuf field `other`.
macro_rules! views {
    ($($(#[$doc:meta])* $name:ident($wire:ty) { $($(#[$about:meta])* $field:ident $(= $from:ident)?: $kind:tt),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $(pub(super) $field: views!(@kept $kind),)*
        }

        impl $name {$(
            #[doc = concat!("Returns the `", stringify!($field), "` field.")]
            $(#[$about])*
            pub fn $field(&self) -> views!(@shown $kind) {
                views!(@show $kind self.$field)
            }
        )*}

        impl From<$wire> for $name {
            fn from(wire: $wire) -> Self {
                $name { $($field: views!(@take $kind views!(@field wire $($from)? $field)),)* }
            }
        }

        impl $crate::api::FromWire for $name {
            type Wire = $wire;
        }
    )*};
    (@field $wire:ident $field:ident $($ours:ident)?) => { $wire.$field };

    (@kept bytes) => { ::bytes::Bytes };
    (@kept str) => { String };
    (@kept [$item:ty]) => { Vec<$item> };
    (@kept ($item:ty)) => { Option<$item> };
    (@kept {$item:ty}) => { $item };
    (@kept $item:ty) => { $item };

    (@shown bytes) => { &[u8] };
    (@shown str) => { &str };
    (@shown [$item:ty]) => { &[$item] };
    (@shown ($item:ty)) => { Option<&$item> };
    (@shown $kind:tt) => { views!(@kept $kind) };

    (@show bytes $value:expr) => { &$value };
    (@show str $value:expr) => { &$value };
    (@show [$item:ty] $value:expr) => { &$value };
    (@show ($item:ty) $value:expr) => { $value.as_ref() };
    (@show $kind:tt $value:expr) => { $value };

    (@take [$item:ty] $value:expr) => { $value.into_iter().map(<$item>::from).collect() };
    (@take ($item:ty) $value:expr) => { $value.map(<$item>::from) };
    (@take {$item:ty} $value:expr) => { <$item>::try_from($value).unwrap_or_default() };
    (@take $kind:tt $value:expr) => { $value };
}

/// Like `views!`, but adds the `header` field that every response has.
macro_rules! responses {
    ($($(#[$doc:meta])* $name:ident($wire:ty) { $($fields:tt)* })*) => {
        views! { $($(#[$doc])* $name($wire) { header: ($crate::api::ResponseHeader), $($fields)* })* }
    };
}

/// Defines request builders. Each method sets fields of the request. `+ range` adds the methods that select a range of
/// keys.
macro_rules! options {
    ($($(#[$doc:meta])* $name:ident($wire:ty) $(+ $range:ident)? {
        $($(#[$about:meta])* $method:ident($($argument:ident: $type:ty),*) => $($field:ident = $value:expr),+;)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default)]
        #[must_use]
        pub struct $name {
            request: $wire,
            $($range: $crate::api::range::Range,)?
        }

        impl $name {
            /// Returns the default options.
            pub fn new() -> Self {
                Self::default()
            }

            $($(#[$about])*
            pub fn $method(mut self, $($argument: $type),*) -> Self {
                $(self.request.$field = $value;)+
                self
            })*

            $(
            /// Selects the range from the key (inclusive) to `end` (exclusive).
            pub fn with_range(self, end: impl Into<Vec<u8>>) -> Self {
                Self { $range: $crate::api::range::Range::Until($crate::api::bytes(end)), ..self }
            }

            /// Selects all keys that have the key as a prefix.
            pub fn with_prefix(self) -> Self {
                Self { $range: $crate::api::range::Range::Prefix, ..self }
            }

            /// Selects all keys that are greater than or equal to the key.
            pub fn with_from_key(self) -> Self {
                Self { $range: $crate::api::range::Range::From, ..self }
            }

            /// Selects all keys.
            pub fn with_all_keys(self) -> Self {
                Self { $range: $crate::api::range::Range::All, ..self }
            }

            pub(super) fn for_key(mut self, key: ::bytes::Bytes) -> $wire {
                (self.request.key, self.request.range_end) = self.$range.around(key);
                self.request
            }
            )?
        }
    )*};
}
