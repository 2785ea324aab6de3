"""A session over WebSocket, in the protocol `quorate.json.1`. It knows nothing of the calls that programs make."""
