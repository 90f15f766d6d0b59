//! Custom options that `protoc` would not resolve. Confluent's registry resolves none, and its converter writes
//! `(confluent.field_meta)` without importing its definition.

use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorError, DescriptorPool};

use super::built_in;

const META: &str = "confluent/meta.proto";

/// Adds a file that was parsed from text. If it does not compile as it is, Confluent's options get their import.
pub(super) fn add_with_meta(
    pool: &mut DescriptorPool,
    file: &mut FileDescriptorProto,
) -> Result<(), DescriptorError> {
    let Err(error) = pool.add_file_descriptor_proto(file.clone()) else {
        return Ok(());
    };
    let mut has_meta = false;
    for_each_list(file, |options| {
        for option in options.iter_mut().filter(|option| is_meta(option)) {
            // In a package such as `io.confluent.demo`, a relative name would be looked up in `io.confluent`.
            let name = &mut option.name[0].name_part;
            *name = format!(".{}", name.trim_start_matches('.'));
            has_meta = true;
        }
    });
    if !has_meta || built_in::add(pool, META).is_err() {
        return Err(error);
    } else if !file.dependency.iter().any(|name| name == META) {
        file.dependency.push(META.to_owned());
    }
    pool.add_file_descriptor_proto(file.clone())
}

/// Removes the custom options other than Confluent's. They do not affect records.
pub(super) fn remove_custom(file: &mut FileDescriptorProto) {
    for_each_list(file, |options| {
        options
            .retain(|option| is_meta(option) || !option.name.iter().any(|part| part.is_extension));
    });
}

fn is_meta(option: &UninterpretedOption) -> bool {
    option.name.first().is_some_and(|part| {
        let name = part.name_part.trim_start_matches('.');
        part.is_extension && name.starts_with("confluent.") && name.ends_with("_meta")
    })
}

fn for_each_list(
    file: &mut FileDescriptorProto,
    mut visit: impl FnMut(&mut Vec<UninterpretedOption>),
) {
    macro_rules! visit_all {
        ($elements:expr) => {
            for options in $elements.iter_mut().filter_map(|one| one.options.as_mut()) {
                visit(&mut options.uninterpreted_option);
            }
        };
    }
    visit_all!(std::slice::from_mut(file));
    visit_all!(file.service);
    for service in &mut file.service {
        visit_all!(service.method);
    }
    let mut scopes = vec![(&mut file.message_type, &mut file.enum_type, &mut file.extension)];
    while let Some((messages, enums, extensions)) = scopes.pop() {
        visit_all!(messages);
        visit_all!(enums);
        visit_all!(extensions);
        for enumeration in enums {
            visit_all!(enumeration.value);
        }
        for message in messages {
            visit_all!(message.field);
            visit_all!(message.oneof_decl);
            visit_all!(message.extension_range);
            scopes.push((&mut message.nested_type, &mut message.enum_type, &mut message.extension));
        }
    }
}
