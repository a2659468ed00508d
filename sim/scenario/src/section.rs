//! The `section!` macro. From one list of keys, it generates a section's unresolved and resolved types, the code to
//! parse, resolve and print it, and its entries in the reference and the JSON Schema.

/// The reference entry of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyDoc {
    /// The key. For a renamed key, this is the old spelling (see [`crate::renamed`]).
    pub key: &'static str,
    /// A description of the key's type.
    pub kind: String,
    /// The default as TOML; empty when the key has none.
    pub default: String,
    /// Whether the key is required.
    pub needed: bool,
    /// The key's description.
    pub doc: String,
    /// The JSON Schema of the key's values.
    pub schema: serde_json::Value,
}

/// The default of a required key.
pub(crate) fn needed<T>() -> Option<T> {
    None
}

/// The default of an optional key, which is unset if it is omitted.
pub(crate) fn unset<T>() -> Option<Option<T>> {
    Some(None)
}

macro_rules! section {
    (
        $(#[doc = $doc:literal])* $open:ident => $fixed:ident, $what:literal {
            $( $(#[doc = $fdoc:literal])* $name:ident $(as $key:literal)? : $ty:ty = $default:expr, )*
        }
    ) => {
        $(#[doc = $doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $fixed { $($(#[doc = $fdoc])* pub $name: $ty,)* }

        #[doc = concat!("`", stringify!($fixed), "` as written in a file, with unresolved ranges and choices.")]
        #[derive(Clone, Debug, PartialEq)]
        pub struct $open { $($(#[doc = $fdoc])* pub $name: <$ty as $crate::field::Field>::Open,)* }

        #[allow(dead_code, unused_variables, clippy::unused_self)]
        impl $open {
            pub(crate) fn read_keys(cx: &mut $crate::read::Cx<'_>, reader: &mut $crate::read::Reader<'_>) -> Option<$open> {
                $(let $name = match reader.get($crate::section::key!($name $(, $key)?)) {
                    Some(node) => {
                        $crate::scalar::reject_rate_as_size(cx, stringify!($name), stringify!($ty), node);
                        <$ty as $crate::field::Field>::read(cx, node)
                    }
                    None => {
                        let default: Option<$ty> = $default;
                        if default.is_none() {
                            cx.problem(reader.span(), format!("{} needs the key `{}`", reader.what(), $crate::renamed::KEYS.current($crate::section::key!($name $(, $key)?))));
                        }
                        default.map(<$ty as $crate::field::Field>::open)
                    }
                };)*
                Some($open { $($name: $name?,)* })
            }

            pub(crate) fn draw(&self, dice: &mut $crate::field::ResolveContext<'_>, path: &str) -> $fixed {
                $fixed {
                    $($name: <$ty as $crate::field::Field>::draw(
                        &self.$name, dice, &format!("{path}.{}", $crate::section::key!($name $(, $key)?)),
                    ),)*
                }
            }

            /// Copies the value of one key from `other`. Returns false if there is no such key.
            pub fn copy_key(&mut self, key: &str, other: &$open) -> bool {
                $(if $crate::renamed::KEYS.old(key) == $crate::section::key!($name $(, $key)?) {
                    self.$name = other.$name.clone();
                    return true;
                })*
                false
            }
        }

        #[allow(dead_code)]
        impl $fixed {
            /// Returns the section with every key at its default, or `None` if a key is required.
            pub fn defaults() -> Option<$fixed> {
                $(let $name: Option<$ty> = $default;)*
                Some($fixed { $($name: $name?,)* })
            }

            /// Returns every key with TOML that parses back to its value.
            pub fn literals(&self) -> Vec<(&'static str, Option<String>)> {
                vec![$(($crate::section::key!($name $(, $key)?), <$ty as $crate::field::Field>::literal(&self.$name)),)*]
            }

            /// Returns the reference entries of the keys.
            pub fn keys() -> Vec<$crate::section::KeyDoc> {
                vec![$({
                    let default: Option<$ty> = $default;
                    let docs: &[&str] = &[$($fdoc),*];
                    $crate::section::KeyDoc {
                        key: $crate::section::key!($name $(, $key)?),
                        kind: <$ty as $crate::field::Field>::kind(),
                        needed: default.is_none(),
                        default: default.and_then(|value| <$ty as $crate::field::Field>::literal(&value)).unwrap_or_default(),
                        doc: docs.concat().trim().to_owned(),
                        schema: <$ty as $crate::field::Field>::schema(),
                    }
                },)*]
            }
        }

        impl $crate::field::Field for $fixed {
            type Open = $open;
            fn kind() -> String { format!("a table ({})", $what) }
            fn schema() -> serde_json::Value { $crate::schema::object(&Self::keys()) }
            fn read(cx: &mut $crate::read::Cx<'_>, node: &$crate::tree::Node) -> Option<$open> {
                let mut reader = $crate::read::Reader::new(cx, node, $what)?;
                let open = $open::read_keys(cx, &mut reader);
                reader.finish(cx);
                open
            }
            fn open(self) -> $open {
                $open { $($name: <$ty as $crate::field::Field>::open(self.$name),)* }
            }
            fn draw(open: &$open, dice: &mut $crate::field::ResolveContext<'_>, path: &str) -> $fixed {
                open.draw(dice, path)
            }
            fn literal(&self) -> Option<String> {
                let keys: Vec<String> =
                    self.literals().into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", value?))).collect();
                if keys.is_empty() { None } else { Some(format!("{{ {} }}", keys.join(", "))) }
            }
        }
    };
}

macro_rules! key {
    ($name:ident) => {
        stringify!($name)
    };
    ($name:ident, $key:literal) => {
        $key
    };
}

pub(crate) use {key, section};
