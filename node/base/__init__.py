"""What every layer of a node above its state machine and configuration uses.

    refusal.py            the exception for an error response
    signal.py             lets tasks wait for a change
    threads.py            runs blocking work outside the event loop
    session_tokens.py     converts between session tokens and Raft indexes
    leadership.py         confirms that this node still leads
    encryption.py         this node's keys

The budgets that all requests share:

    yield_budget.py       time on the event loop
    conversion_budget.py  time for decoding and encoding records; decoding.py spends it
"""
