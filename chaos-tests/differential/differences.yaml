# The differences from kube-apiserver that do not fail the API test. README.md says how they are matched, and docs/differential.md
# describes those that users can notice.
#
# `ceiling` is the number of patterns in a section. Lower it with each fix, and raise it only for a difference that must stay.

intended:
  ceiling: 16
  entries:
    - reason: An error may name a field below the one that Kubernetes names, or by its name in the API
      patterns: ['precision$']
    - reason: Beside a forbidden field or change, the servers may list different further errors
      patterns: ['further-errors$']
    - reason: A malformed request is the client's error
      patterns: ['code 500/4']
    - reason: An integer above 32 bits is rejected, not wrapped around
      patterns: ['overflow$']
    - reason: Another spelling of a stored value is no change
      patterns: ['respelled$', 'float-replicas$']
    - reason: A string with a format cannot be a list
      patterns: ['list-for-string$']
    - reason: A stored list item without its key does not break field management
      patterns: ['^ServiceAccount accepts 500', 'no-managers$']
    - reason: A stored list item without its key does not fail a strategic patch
      patterns: ['accepts 500/200$']
      condition: fails_on_missing_merge_key
    - reason: The quantity +1 is stored as 1, and a pod spec has no nulls
      patterns: ['plus-sign$', '-for-null spec.volumes']
    - reason: A StatefulSet's maxUnavailable is kept without a feature gate
      patterns: ['^StatefulSet .*rollingUpdate.maxUnavailable']
    - reason: An unchanged embedded resource is not validated again
      patterns: ['^C\w+ (accepts \S+|fields) status\S+(apiVersion|kind)$']
    - reason: A pod's QoS class is always computed
      patterns: ['^Pod object status.qosClass']
    - reason: A field that has no effect gets a warning
      patterns: ['unimplemented$']

# Not intended. None may lose data, grant access or refuse a manifest that tools write.
known:
  ceiling: 14
  entries:
    - reason: Null replicas in an applied Scale count as omitted
      patterns: ['null-replicas$']
    - reason: An applied Scale may repeat the zero replicas that another manager owns
      patterns: ['accepts 409/200 spec.replicas']
    - reason: Negative replicas in an applied Scale are rejected before its conflict
      patterns: ['code 409/422 spec.replicas \(must be greater']
    - reason: A strategic patch of a custom resource is rejected for its options before its media type
      patterns: ['Custom code 415/422']
    - reason: Kubernetes answers some requests with 500, or closes the connection
      patterns: ['Custom accepts 500/200 \(convert CR', 'code 0/422']
    - reason: An empty list or map counts as absent
      patterns:
        - 'accepts 422/201 spec.behavior.\w+.policies \(value must specify'
        - 'WebhookConfiguration object metadata.generation \(strategic'
    - reason: Warnings on a ReplicationController's update describe the new template
      patterns: ['^ReplicationController warnings-']
    - reason: A status that is replaced without labels does not restore the template's
      patterns:
        - '^Job object metadata.labels \(status/update: absent'
        - '^ReplicationController object metadata.labels \(status/update: absent'
    - reason: A CRD with duplicate versions gets no error for its selectable fields
      patterns: ['Installed fields spec.selectableFields$']
    - reason: The owners of a dropped status field differ, and those after an update in another version
      patterns: ['^PodCertificateRequest managers status', 'Custom managers \S+ \(update: value for empty']

# What has changed in Kubernetes between the peer's version and 1.36, which raftsman follows.
older_peers:
  '1.34':
    ceiling: 16
    entries:
      - reason: A duplicate is reported on its list item, and subrequests beside `exactly` are not validated
        patterns: ['^Resource\w+ fields .*(requests.name|firstAvailable.\w+|reservedFor.uid|deviceID|devices.name|sharedCounters.name)$']
      - reason: A ResourceSlice's devices are omitted if empty, and a counter set may be in another slice
        patterns: ['^ResourceSlice omitted-for-null spec.devices', '^ResourceSlice .*consumesCounters.counterSet']
      - reason: A suspended Job may change its resources
        patterns: ['^Job (accepts \S+|fields) spec.template$']
      - reason: These warnings are new
        patterns: ['^CSIDriver warnings-extra spec.tokenRequests', '^Service warnings-extra spec.trafficDistribution']
      - reason: The formats k8s-short-name and k8s-long-name are enforced
        patterns: ['(rejects|fields) .* name-format']
      - reason: A status write of a custom resource owns no metadata
        patterns: ['^C[0-9a-f]{10} managers metadata.labels']
      - reason: A status write of a custom resource has no conflict over metadata
        patterns: ['^C[0-9a-f]{10} accepts 409/200 metadata']
        condition: is_status_write
      - reason: A status write in another version leaves the owners of the spec
        patterns: ['^C[0-9a-f]{10} managers spec']
        condition: keeps_owners_of_spec
      - reason: An applied map that loses its last field stays empty, and does not become null
        patterns: ['^C[0-9a-f]{10} accepts 422/200']
        condition: has_empty_map_rejected_as_null
      - reason: For the same reason, an emptied aggregation rule is still there, and lacks its selectors
        patterns: ['^ClusterRole rejects 200/422 aggregationRule.clusterRoleSelectors$']
        condition: applies_empty_aggregation_rule
      - reason: A request with both `exactly` and `firstAvailable` has neither validated
        patterns: ['^Resource\w+ fields .*requests.(exactly|firstAvailable)']
        condition: has_both_request_types
      - reason: An init container with restart rules needs a restart policy
        patterns: ['fields spec.containers.restartPolicy$']
        condition: requires_policy_for_restart_rules
      - reason: A format is recognized by the schema's type, and the formats of names are known
        patterns: ['^CustomResourceDefinition warnings-\w+ unrecognized$']
        condition: warns_of_newer_format
      - reason: A create clears a ServiceCIDR's status
        patterns: ['^ServiceCIDR object status']
