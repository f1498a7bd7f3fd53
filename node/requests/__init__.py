"""What happens to a request between its listener and its handler.

A listener (gRPC, the fast wire, HTTP, Kafka, or an embedded log) knows a protocol. A handler in node/service/
knows what one method means. What all of them must do alike is here, so that each rule has one owner.

Follow a write that reaches a follower:

    listener     charges the request's memory, then reads it          request_budget.py, call_charges.py
    runner       checks the caller, and waits for the call's turn     runner.py, scheduler.py
    handler      forwards it to the leader, where these steps repeat  node/peers/router.py
    admission    on the leader: waits for its quota and for Raft      admission.py, throttle.py
    handler      proposes it; from now on it is *in doubt*            outcomes.py
    runner       sends the response, or turns an error into a reason  response_budget.py, refusal_table.py

Guarantees:

- An error that denies a write is true. While a write is in doubt, only OUTCOME_UNKNOWN can end its call.
- Overload slows callers down or refuses them early. It never stops Raft, which uses none of these limits.
- Whatever a call has taken, it returns when it ends, however it ends.

A produce stream is read ahead (read_ahead.py), and the requests that have arrived together travel to the
leader as one message (message_groups.py). Between two such calls, the leader keeps the stream's place in its
quota's queue (quota_places.py).

call.py defines the interfaces between the three parts, and external.py rewrites the addresses in responses
for clients of an external port. Kafka has its own dispatch, because its errors and ordering differ, but its
writes pass the same admission. tools/lint.py refuses a handler that decides about a write by itself.
"""
