"""The `Records` service as JSON over HTTP, under /v1. It is served only with `http.records`.

A request is translated to its protobuf message, and runs through the handlers of gRPC. So this package
decides nothing about routing, retries, consistency, grants or quotas.

    app         routes a request, and checks the site that it comes from
    exchange    reads its body and writes its response, within the node's memory budgets
    fields      lists what it may contain; `requests` parses by these tables, and `openapi` publishes them
    responses   converts the handlers' responses to JSON, and `errors` their refusals
    events      follows a topic as server-sent events, and `audience` shares a page among such streams
    dump        streams it to its current end as JSON Lines
"""
