domain: mesh
policies:
- endpoint_id: deny
  match: {path_prefix: /deny}
  per: {tenant: {header: x-tenant}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: deny.large
  descriptor: [{key: endpoint_id, value: deny}, {key: tenant, value: large}]
  sliding_window: {limit: 50, window: 1d}
  fail_mode: fail_closed
- endpoint_id: deny.blocked
  descriptor: [{key: endpoint_id, value: deny}, {key: tenant, value: blocked}]
  always: deny
- endpoint_id: share
  match: {path_prefix: /share}
  per: {tenant: {header: x-tenant, if_missing: share}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: skip
  match: {path_prefix: /skip}
  per: {tenant: {header: x-tenant, if_missing: skip}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: claim
  match: {path_prefix: /claim}
  per: {tenant: {jwt_claim: org}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: claim-hostile
  match: {path_prefix: /claim-hostile}
  per: {tenant: {jwt_claim: $HOSTILE}}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: address
  match: {path_prefix: /address}
  per: {client: client_address}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: mtls
  match: {path_prefix: /mtls}
  per: {caller: mtls_identity}
  sliding_window: {limit: 10, window: 1d}
  fail_mode: fail_closed
- endpoint_id: cost
  match: {path_prefix: /cost}
  cost: {header: x-pages}
  sliding_window: {limit: 100, window: 1d}
  fail_mode: fail_closed
- endpoint_id: shadow
  match: {path_prefix: /shadow}
  per: {tenant: {header: x-tenant}}
  shadow: true
  sliding_window: {limit: 1, window: 1d}
  fail_mode: fail_closed
