//! Macros that generate both directions of a conversion from one table.
//!
//! The tokens in square brackets are a pattern when encoding and an expression when decoding. They name their values as
//! the message names its fields, and `WireField` converts each of them. A field or a variant that is missing in a table
//! does not compile.

/// Implements `Record` for structs that mirror their protobuf message, but use stricter field types such as ids, times
/// and validated names. Each row of the input is `Name { fields }`.
macro_rules! field_by_field {
    ($($name:ident { $($field:ident $(in $unit:ident)?),* })*) => {
        reshaped! { $([$name { $($field),* }] = $name { $($field $(in $unit)?),* },)* }
    };
}

/// Implements `Record` for structs whose names or nesting differ from those of their message. A row is
/// `[struct] = Message { fields },`. With `field in unit`, the module `unit` converts the field instead of `WireField`.
macro_rules! reshaped {
    ($([$name:ident $shape:tt] = $message:ident { $($field:ident $(in $unit:ident)?),* },)*) => {$(
        impl Record for $name {
            type Message = pb::$message;

            fn to_message(&self) -> pb::$message {
                let $name $shape = self;
                pb::$message { $($field: converter!(to_wire $($unit)?)($field)),* }
            }

            fn from_message(m: pb::$message) -> Result<Self, DecodeError> {
                $(let $field = converter!(from_wire $($unit)?)(m.$field, stringify!($message), stringify!($field))?;)*
                Ok($name $shape)
            }
        }
    )*};
}

/// The function that converts a field: that of the module `unit` if there is one, otherwise that of `WireField`.
macro_rules! converter {
    ($function:ident) => {
        WireField::$function
    };
    ($function:ident $unit:ident) => {
        $unit::$function
    };
}

/// Implements `WireField` between an enum and a `oneof`. With `in Message.field`, it also implements `Record` with a
/// message whose only field is that `oneof`.
///
/// - A row of `messages` is `[variant] = Case { fields },`, or `[variant] = Case as Message { fields },` if the message
///   does not have the name of its case.
/// - A row of `values` is `[variant] = Case(value),`, for a case whose content is converted as a whole.
/// - `to` and `from` are ordinary match arms for the other variants.
macro_rules! variant_by_variant {
    (
        $domain:ty => $module:ident::$oneof:ident $(in $wrapper:ident.$slot:ident)?;
        $(messages { $([$($variant:tt)*] = $case:ident $(as $message:ident)? { $($field:ident),* },)* })?
        $(values { $([$($value_variant:tt)*] = $value_case:ident($value:ident),)* })?
        $(to { $($to:tt)* } from { $($from:tt)* })?
    ) => {
        impl WireField<pb::$module::$oneof> for $domain {
            fn to_wire(&self) -> pb::$module::$oneof {
                match self {
                    $($($($variant)* => pb::$module::$oneof::$case(
                        message_of_case!($($message)? $case { $($field: WireField::to_wire($field)),* })
                    ),)*)?
                    $($($($value_variant)* => pb::$module::$oneof::$value_case(WireField::to_wire($value)),)*)?
                    $($($to)*)?
                }
            }

            fn from_wire(wire: pb::$module::$oneof, _: &'static str, _: &'static str) -> Result<Self, DecodeError> {
                Ok(match wire {
                    $($(pb::$module::$oneof::$case(message_of_case!($($message)? $case { $($field),* })) => {
                        $(let $field = WireField::from_wire($field, stringify!($case), stringify!($field))?;)*
                        $($variant)*
                    })*)?
                    $($(pb::$module::$oneof::$value_case($value) => {
                        let $value = WireField::from_wire($value, stringify!($domain), stringify!($value))?;
                        $($value_variant)*
                    })*)?
                    $($($from)*)?
                })
            }
        }

        required_field!($domain => pb::$module::$oneof);

        $(impl Record for $domain {
            type Message = pb::$wrapper;

            fn to_message(&self) -> pb::$wrapper {
                pb::$wrapper { $slot: WireField::to_wire(self) }
            }

            fn from_message(m: pb::$wrapper) -> Result<Self, DecodeError> {
                WireField::from_wire(m.$slot, stringify!($wrapper), stringify!($slot))
            }
        })?
    };
}

/// Expands to the protobuf message of a `oneof` case, as a pattern or an expression. The message has the name of the
/// case, unless another name is given before it.
macro_rules! message_of_case {
    ($message:ident $($case:ident)? { $($fields:tt)* }) => {
        pb::$message { $($fields)* }
    };
}

/// Implements `WireField` for a message or a `oneof` that must be present. In protobuf, both may always be absent.
macro_rules! required_field {
    ($domain:ty => $wire:ty) => {
        impl WireField<Option<$wire>> for $domain {
            fn to_wire(&self) -> Option<$wire> {
                Some(<Self as WireField<$wire>>::to_wire(self))
            }

            fn from_wire(wire: Option<$wire>, message: &'static str, field: &'static str) -> Result<Self, DecodeError> {
                <Self as WireField<$wire>>::from_wire(wire.ok_or(DecodeError::field(message, field))?, message, field)
            }
        }
    };
}
