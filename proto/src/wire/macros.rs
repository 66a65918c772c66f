//! Macros that generate protobuf encoding and decoding from one table.
//!
//! In a row such as `[Children(digests)] = Children { digests }`, the left side is the Rust value, and the right side
//! is the protobuf message. The left side is used as a pattern when encoding, and as an expression when decoding. Its
//! variables are named after the message's fields, and `WireField` converts each of them. A table that omits a field or
//! a variant does not compile.

/// Implements `Record` for structs that mirror their protobuf message, but use stricter field types such as ids, times
/// and validated names. Each row of the input is `Name { fields }`.
macro_rules! field_by_field {
    ($($name:ident { $($field:ident $(in $unit:ident)?),* })*) => {
        reshaped! { $([$name { $($field),* }] = $name { $($field $(in $unit)?),* },)* }
    };
}

/// Implements `Record` (the protobuf conversion) for structs whose field names or nesting differ from those of their
/// message. Each row has the form `[StructPattern] = Message { fields },`.
///
/// Fields are converted by `WireField`. A field that is written as `delay in seconds` is converted by the module
/// `seconds` instead.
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

/// Expands to the path of a field's conversion function. `converter!(to_wire)` gives `WireField::to_wire`, and
/// `converter!(to_wire seconds)` gives `seconds::to_wire`.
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

/// Expands to the protobuf message of a `oneof` case, as a pattern or an expression. The first identifier is used:
/// `Case { … }` gives `pb::Case { … }`, and `Message Case { … }` gives `pb::Message { … }`.
macro_rules! message_of_case {
    ($message:ident $($case:ident)? { $($fields:tt)* }) => {
        pb::$message { $($fields)* }
    };
}

/// Implements `WireField` for a required field whose type is a message or a `oneof`. prost generates an `Option` for
/// such a field, and decoding fails if it is `None`.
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
