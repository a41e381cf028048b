//! Gives each type the same id in every metadata version.
//!
//! Some clients take a type id from version 14 and look it up in the registry of version 15. Others rely on
//! `AccountId32` being type 0. Both work on mainnet. From version 15 on, however, the library that creates the metadata
//! numbers the extrinsic types first. This module therefore renumbers all versions in the order of version 14: each
//! pallet's types depth first, and then all others. Unreferenced types are removed.

use scale_info::form::PortableForm;
use scale_info::{PortableType, Type, TypeDef};

use super::versions::{AnyVersion, Id, Visit};

/// Renumbers the types in the order in which the references mention them.
pub(super) fn renumber(metadata: &mut impl AnyVersion) {
    let mut roots = Vec::new();
    metadata.references(&mut |ty| roots.push(ty.id));
    let types = std::mem::take(&mut metadata.registry().types);
    let mut numbering = Numbering { new_ids: vec![None; types.len()], order: Vec::new(), types };
    for id in roots {
        numbering.meet(id);
    }
    let Numbering { new_ids, order, mut types } = numbering;

    // The references reach every type that remains.
    let new_id = |id: &mut Id| *id = Id::from(new_ids[index(id.id)].unwrap_or_default());
    let renumbered = order.iter().zip(0..).map(|(old, id)| {
        let mut ty = types[index(*old)].ty.clone();
        references_of(&mut ty, &mut |id| new_id(id));
        PortableType { id, ty }
    });
    let renumbered = renumbered.collect();
    types.clear();
    metadata.registry().types = renumbered;
    metadata.references(&mut |id| new_id(id));
}

fn index(id: u32) -> usize {
    usize::try_from(id).unwrap_or(usize::MAX)
}

struct Numbering {
    types: Vec<PortableType>,
    /// New ids, indexed by old id.
    new_ids: Vec<Option<u32>>,
    /// Old ids, in the new order.
    order: Vec<u32>,
}

impl Numbering {
    /// Assigns an id to a type and then, depth first, to the types in it. The registry uses the same order.
    fn meet(&mut self, id: u32) {
        if self.new_ids[index(id)].is_some() {
            return;
        }
        self.new_ids[index(id)] = u32::try_from(self.order.len()).ok();
        self.order.push(id);
        let mut inner = Vec::new();
        references_of(&mut self.types[index(id)].ty, &mut |ty| inner.push(ty.id));
        for id in inner {
            self.meet(id);
        }
    }
}

/// Calls a function with every reference in a type, in the order of the registry.
fn references_of(ty: &mut Type<PortableForm>, visit: Visit<'_>) {
    ty.type_params.iter_mut().filter_map(|param| param.ty.as_mut()).for_each(&mut *visit);
    match &mut ty.type_def {
        TypeDef::Composite(def) => def.fields.iter_mut().for_each(|field| visit(&mut field.ty)),
        TypeDef::Variant(def) => {
            let fields = def.variants.iter_mut().flat_map(|variant| &mut variant.fields);
            fields.for_each(|field| visit(&mut field.ty));
        }
        TypeDef::Sequence(def) => visit(&mut def.type_param),
        TypeDef::Array(def) => visit(&mut def.type_param),
        TypeDef::Tuple(def) => def.fields.iter_mut().for_each(visit),
        TypeDef::Compact(def) => visit(&mut def.type_param),
        TypeDef::BitSequence(def) => {
            visit(&mut def.bit_store_type);
            visit(&mut def.bit_order_type);
        }
        TypeDef::Primitive(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use codec::Decode;
    use frame_metadata::{RuntimeMetadata, RuntimeMetadataPrefixed};
    use sp_state_machine::BasicExternalities;

    use crate::metadata::with_public_paths;
    use crate::runtime::Runtime;
    use crate::upgrade::{NEWEST_SPEC_VERSION, SPEC_VERSIONS, StateSpecVersion};

    fn metadata(version: u32, spec: u32) -> RuntimeMetadata {
        BasicExternalities::default().execute_with(|| {
            StateSpecVersion::set(&spec);
            let published = with_public_paths(Runtime::metadata_at_version(version).unwrap().to_vec());
            RuntimeMetadataPrefixed::decode(&mut published.as_slice()).unwrap().1
        })
    }

    /// Names and types of all parts of the pallets.
    macro_rules! pallet_types {
        ($metadata:expr) => {{
            let mut all: Vec<(String, u32, String)> = Vec::new();
            let path = |id: u32| format!("{:?}", $metadata.types.resolve(id).unwrap().path.segments);
            for pallet in &$metadata.pallets {
                let mut add = |name: &str, id: u32| all.push((format!("{}.{name}", pallet.name), id, path(id)));
                for entry in pallet.storage.iter().flat_map(|storage| &storage.entries) {
                    match &entry.ty {
                        frame_metadata::v14::StorageEntryType::Plain(ty) => add(&entry.name, ty.id),
                        frame_metadata::v14::StorageEntryType::Map { key, value, .. } => {
                            add(&entry.name, key.id);
                            add(&entry.name, value.id);
                        }
                    }
                }
                pallet.calls.iter().for_each(|calls| add("calls", calls.ty.id));
                pallet.event.iter().for_each(|event| add("events", event.ty.id));
                pallet.constants.iter().for_each(|constant| add(&constant.name, constant.ty.id));
                pallet.error.iter().for_each(|error| add("errors", error.ty.id));
            }
            all
        }};
    }

    #[test]
    fn type_ids_are_the_same_in_every_version() {
        SPEC_VERSIONS.into_iter().for_each(check_type_ids);
    }

    fn check_type_ids(spec: u32) {
        let RuntimeMetadata::V14(v14) = metadata(14, spec) else { panic!("not version 14") };
        let RuntimeMetadata::V15(v15) = metadata(15, spec) else { panic!("not version 15") };
        let RuntimeMetadata::V16(v16) = metadata(16, spec) else { panic!("not version 16") };
        let expected = pallet_types!(v14);
        assert!(expected.len() > 300, "{}", expected.len());
        assert_eq!(expected, pallet_types!(v15));
        assert_eq!(expected, pallet_types!(v16));
        for types in [&v14.types, &v15.types, &v16.types] {
            assert_eq!(types.resolve(0).unwrap().path.segments.join("::"), "sp_core::crypto::AccountId32");
            // Each id is the position of its type, and all references are valid.
            for (position, ty) in (0u32..).zip(&types.types) {
                assert_eq!(ty.id, position);
                let mut inner = ty.ty.clone();
                super::references_of(&mut inner, &mut |id| assert!(types.resolve(id.id).is_some()));
            }
        }
        // Renumbering loses no type of version 15. Only the old spec lacks items that have types of their own.
        let runtime = BasicExternalities::default().execute_with(|| Runtime::metadata_at_version(15).unwrap());
        let RuntimeMetadataPrefixed(_, RuntimeMetadata::V15(made)) =
            RuntimeMetadataPrefixed::decode(&mut runtime.as_slice()).unwrap()
        else {
            panic!("not version 15")
        };
        assert!(spec != NEWEST_SPEC_VERSION || made.types.types.len() == v15.types.types.len());
    }
}
