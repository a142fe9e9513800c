//! The bootstrap FlowSchemas and priority levels.

use crate::registry;
use raftsman_api::flow_control::{GROUP, bootstrap_objects};

#[test]
fn bootstrap_objects_are_valid_and_fully_defaulted() {
    let all = bootstrap_objects();
    assert_eq!((all.len(), all.iter().filter(|entry| entry.mandatory).count()), (19, 4));

    for entry in all {
        let kind = entry.object["kind"].as_str().unwrap();
        let strategy = registry::by_kind(GROUP, "v1", kind).unwrap();
        let mut object = entry.object.clone();
        strategy.default(&mut object);

        assert_eq!(object["spec"], entry.object["spec"], "defaulting must not change {}", entry.name);
        assert!(strategy.decode(object.clone()).unwrap().unknown.is_empty(), "{object}");
        assert_eq!(strategy.validate(&object), [], "{object}");
        assert!(strategy.warnings(&object).is_empty(), "{object}");
    }
}
