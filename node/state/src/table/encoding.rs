//! How keys and values become bytes, and which types are accepted as a key or as the prefix of one.
//!
//! A key is the concatenation of its parts, so rows are sorted by the first part, then by the second, and so on.

use roadstead_proto::wire::Record;

/// The key of a table, or a part of one.
pub trait Key: AsKey<Self> + Sized {
    /// The parts with which the key begins, as a tuple. A scan selects rows by a [`PrefixOf`] them.
    type Parts;

    /// Takes a key from the front of `bytes`. Returns `None` if they do not begin with one.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// A key `K` or a borrowed form of it, such as `(UpstreamId, &RepositoryName)`, so that a lookup needs no clone.
#[diagnostic::on_unimplemented(message = "the table's key needs `{K}` here, not `{Self}`")]
pub trait AsKey<K> {
    /// Appends the stored form of the key to `bytes`.
    fn write(&self, bytes: &mut Vec<u8>);
}

impl<K, T: AsKey<K> + ?Sized> AsKey<K> for &T {
    fn write(&self, bytes: &mut Vec<u8>) {
        T::write(self, bytes);
    }
}

/// The beginning of a key that consists of `Parts`: `()` for all rows, `(a,)` for the first part, `(a, b)`, and so on.
#[diagnostic::on_unimplemented(message = "a key of `{Parts}` does not begin with `{Self}`")]
pub trait PrefixOf<Parts> {
    /// Appends the bytes with which the selected keys begin.
    fn write_prefix(&self, bytes: &mut Vec<u8>);
}

impl<Parts> PrefixOf<Parts> for () {
    fn write_prefix(&self, _: &mut Vec<u8>) {}
}

/// Makes a tuple of keys a key. Each part has its index, its type in the key, and the type that a caller passes for it.
macro_rules! tuple_key {
    ($($index:tt $part:ident $given:ident),+) => {
        impl<$($part: Key),+> Key for ($($part,)+) {
            type Parts = Self;

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(($($part::read(bytes)?,)+))
            }
        }

        impl<$($part, $given: AsKey<$part>),+> AsKey<($($part,)+)> for ($($given,)+) {
            fn write(&self, bytes: &mut Vec<u8>) {
                $(self.$index.write(bytes);)+
            }
        }

        tuple_prefixes!([$($part)+] [] $($index $part $given)+);
    };
}

/// Implements [`PrefixOf`] for the parts in the second brackets plus the next one, and repeats that until none is left.
macro_rules! tuple_prefixes {
    ($all:tt $taken:tt) => {};
    ([$($all:ident)+] [$($index:tt $part:ident $given:ident)*] $next:tt $next_part:ident $next_given:ident $($rest:tt)*) => {
        impl<$($all,)+ $($given: AsKey<$part>,)* $next_given: AsKey<$next_part>> PrefixOf<($($all,)+)>
            for ($($given,)* $next_given,)
        {
            fn write_prefix(&self, bytes: &mut Vec<u8>) {
                $(self.$index.write(bytes);)*
                self.$next.write(bytes);
            }
        }

        tuple_prefixes!([$($all)+] [$($index $part $given)* $next $next_part $next_given] $($rest)*);
    };
}

tuple_key!(0 K0 T0);
tuple_key!(0 K0 T0, 1 K1 T1);
tuple_key!(0 K0 T0, 1 K1 T1, 2 K2 T2);
tuple_key!(0 K0 T0, 1 K1 T1, 2 K2 T2, 3 K3 T3);
tuple_key!(0 K0 T0, 1 K1 T1, 2 K2 T2, 3 K3 T3, 4 K4 T4);
tuple_key!(0 K0 T0, 1 K1 T1, 2 K2 T2, 3 K3 T3, 4 K4 T4, 5 K5 T5);
tuple_key!(0 K0 T0, 1 K1 T1, 2 K2 T2, 3 K3 T3, 4 K4 T4, 5 K5 T5, 6 K6 T6);

/// Makes a struct a key. Its fields are stored in the order in which they are listed here.
macro_rules! struct_key {
    ($name:ident { $($field:ident: $part:ty),+ $(,)? }) => {
        impl Key for $name {
            type Parts = ($($part,)+);

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Key::read(bytes)?),+ })
            }
        }

        impl AsKey<Self> for $name {
            fn write(&self, bytes: &mut Vec<u8>) {
                $(<$part as AsKey<$part>>::write(&self.$field, bytes);)+
            }
        }
    };
}
pub(crate) use struct_key;

/// Makes a type a key that is stored like another one. The closures convert to that key, and back to an `Option`.
macro_rules! stored_as {
    ($name:ty: $stored:ty, |$key:pat_param| $to:expr, |$read:pat_param| $from:expr) => {
        impl Key for $name {
            type Parts = ();

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                let $read = <$stored as Key>::read(bytes)?;
                $from
            }
        }

        impl AsKey<Self> for $name {
            fn write(&self, bytes: &mut Vec<u8>) {
                let $key = self;
                AsKey::<$stored>::write(&$to, bytes);
            }
        }
    };
}
pub(crate) use stored_as;

/// Why stored bytes are not a value.
pub type ValueError = Box<dyn std::error::Error + Send + Sync>;

/// The value of a row. Nearly all values are protobuf [`Record`]s.
pub trait Value: Sized {
    /// The stored form.
    fn to_bytes(&self) -> Vec<u8>;

    /// Decodes and validates the stored form.
    fn from_bytes(bytes: &[u8]) -> Result<Self, ValueError>;
}

impl<R: Record> Value for R {
    fn to_bytes(&self) -> Vec<u8> {
        self.encode()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, ValueError> {
        Ok(R::decode(bytes)?)
    }
}

/// The value in a table that is only a set of keys, such as an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Empty;

impl Value for Empty {
    fn to_bytes(&self) -> Vec<u8> {
        Vec::new()
    }

    fn from_bytes(_: &[u8]) -> Result<Self, ValueError> {
        Ok(Self)
    }
}
