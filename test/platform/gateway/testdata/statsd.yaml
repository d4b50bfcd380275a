# Envoy Gateway mounts such a file for envoyproxy/ratelimit, which makes its metrics of it.
mappings:
  - match: ratelimit\.service\.rate_limit\.([^.]*)\.([^.]*)(?:\.([^.]*))?(?:\..*)?\.(\w+)
    match_type: regex
    name: ratelimit_service_rate_limit_$4
    labels: {domain: $1, key1: $2, key2: $3}
