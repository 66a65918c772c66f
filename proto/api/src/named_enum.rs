//! Enums with one name per value.

/// Declares an enum whose values have the same name in JSON, in files and on the command line. With `from Type`, it
/// also implements conversions to and from `Type`, an enum with the same variants.
macro_rules! names {
    (
        $(#[$meta:meta])*
        $name:ident $(from $domain:ty)? {
            $($(#[$value_meta:meta])* $value:ident = $text:literal,)+
        }
    ) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        pub enum $name {
            $($(#[$value_meta])* #[serde(rename = $text)] $value,)+
        }

        impl $name {
            pub const ALL: &'static [Self] = &[$(Self::$value),+];

            /// The name in JSON, in files and on the command line.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$value => $text,)+
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl std::str::FromStr for $name {
            type Err = ();

            fn from_str(text: &str) -> Result<Self, ()> {
                Self::ALL.iter().copied().find(|value| value.name() == text).ok_or(())
            }
        }

        names!(@domain $name [$($domain)?] $($value)+);
    };
    (@domain $name:ident [] $($value:ident)+) => {};
    (@domain $name:ident [$domain:ty] $($value:ident)+) => {
        impl From<$domain> for $name {
            fn from(value: $domain) -> Self {
                match value {
                    $(<$domain>::$value => Self::$value,)+
                }
            }
        }

        impl From<$name> for $domain {
            fn from(value: $name) -> Self {
                match value {
                    $($name::$value => <$domain>::$value,)+
                }
            }
        }
    };
}
