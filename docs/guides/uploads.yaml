domain: shop
policies:
  - endpoint_id: uploads
    match: {path_prefix: /upload}
    per: {client: client_address}
    before_auth: false   # the limit runs behind authentication
    cost: {header: content-length}
    sliding_window: {limit: 50000000, window: 1h}
    fail_mode: fail_closed
  - endpoint_id: uploads.length
    match: {path_prefix: /upload, methods: [POST, PUT, PATCH]}
    except: {headers: {content-length: {wildcard: "*"}}}
    always: deny
    response: {status: 411}
