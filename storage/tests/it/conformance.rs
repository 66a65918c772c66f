//! Runs the conformance suite against every store.

use roadstead_storage::conformance;

conformance!(local, crate::stores::local);
conformance!(uploads_by_id, crate::stores::uploads_by_id);
conformance!(whole_stack, crate::stores::whole_stack);
conformance!(stack_without_memory, crate::stores::stack_without_memory);
conformance!(starved_stack, crate::stores::starved_stack);
conformance!(s3, crate::buckets::s3, if crate::buckets::has_s3);
conformance!(s3_stack, crate::buckets::s3_stack, if crate::buckets::has_s3);
conformance!(azure, crate::buckets::azure, if crate::buckets::has_azure);
