limits:
  enabled: true
  fullnameOverride: ratelimit
  console: {enabled: true}
  # OpenShift gives pods such IDs: a user that no image knows, in the group root.
  podSecurityContext: &assigned
    runAsNonRoot: true
    runAsUser: 1000680000
    runAsGroup: 0
    fsGroup: 1000680000
    seccompProfile: {type: RuntimeDefault}
  redis: {podSecurityContext: *assigned}
