# The differences from nginx that do not fail the test. README.md describes the format, and docs/differential.md the differences.
# Patterns match a cause: what differs, with nginx's side first, and the shrunk case. Conditions are in gateway_conditions.py.

intended:
  ceiling: 22
  entries:
    - reason: A rebuilt target has more characters encoded
      patterns: ['^(location:|target:.*(rewrite\.test|origin=|Upgrade))']
      condition: has_more_characters_encoded
    - reason: Dot segments are resolved, or rejected if hidden
      patterns: ['^(target|location|route \S+|status \S+):.* path=''/(\.|\.\.|%2e%2E)''']
    - reason: Encoded reserved characters are not decoded
      patterns:
        - '^(route \S+|status (301|413)/\w+):.*(%2F|%40|%0A)'
        - '^target:(?=.*(rewrite|REWRITE)\.test).*(%2F|%0A)'
    - reason: Another spelling of a restricted path is rejected
      patterns: ['^status \w+/403:(?=.*''/private'').* path=''(;v=1|\\\\)''']
    - reason: A Prefix matches without its trailing slash
      patterns: ['^status 301/\w+:.* prefix=''/dir''']
    - reason: An absolute target overrides Host
      patterns:
        - '^header (x-forwarded-)?host:.* origin='
        - '^status 400/\w+:(?=.* origin=).* host='
    - reason: Chunked requests are streamed
      patterns: ['^length: framing=''(chunked|extension|trailer)''$']
    - reason: Unusual headers are forwarded
      patterns:
        - '^header (x[_.]a|te):'
        - '^reply-header x-accel-buffering:'
    - reason: Forwarded and fragments are removed
      patterns:
        - '^header forwarded:'
        - '^(target|location):.* path=''#a'''
    - reason: The backend judges methods and escapes
      patterns:
        - '^status 40[05]/\w+:.* method=''(get|TRACE)'''
        - '^status 40[05]/\w+:.* path=''%(zz|00)'''
    - reason: Transfer-Encoding overrides Content-Length
      patterns:
        - '^status 400/\w+:.* (framing=''both''|framing=.*Content-Length)'
        - '^status 502/forwarded:.* reply-framing=''both'''
    - reason: Longer lines are accepted
      patterns: ['^status (400|414|502)/\w+:.*\{(5000|9000)\}']
    - reason: A request has at most 1,000 headers
      patterns: ['^status \w+/431:.*header-count=''1500''']
    - reason: Malformed requests are rejected
      patterns: ['^status \w+/400:.* (header=''(X\(A\): 1|X-A|X-A: \\x01)''|host=''paths.test:a''|version=''( HTTP/1.1|HTTP/1.2)'')']
    - reason: Malformed responses are rejected
      patterns: ['^status \w+/502:.* (reply-header=''(X\(B\): 1|X-B)''|status=''abc''|reply-framing=''truncated'')']
    - reason: An invalid request gets another error or a redirect
      patterns: ['^status (400|501|505)/(301|40[034]|413|501):']

known:
  ceiling: 0
  entries: []
