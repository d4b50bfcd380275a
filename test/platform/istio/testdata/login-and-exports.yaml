domain: mesh
policies:
  - endpoint_id: exports
    match:
    - {path: "/users/{id}/export", methods: [POST], cost: 5}
    - {path_prefix: "/users/{id}/files", query: {format: pdf}}
    except: {claims: {realm_access.roles: admin}}
    per: {user: {path_param: id}}
    sliding_window: {limit: 7, window: 1d}
    response: {body: '{"error": "export limit reached"}'}
    fail_mode: fail_open
  - endpoint_id: login
    match: {path: /login, methods: [POST]}
    before_auth: true
    per: {client: client_address}
    cost: {response_status: [401, 403], estimate: 1}
    sliding_window: {limit: 5, window: 10min}
    block_for: 1h
    response: {headers: false}
    fail_mode: fail_closed
