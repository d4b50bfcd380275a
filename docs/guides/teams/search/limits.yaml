policies:
  - endpoint_id: search.all   # begins with the team's directory
    match: {}                 # all requests of the team
    per: {client: client_address}
    before_auth: false
    sliding_window: {limit: 2, window: 1h}
    fail_mode: fail_open
