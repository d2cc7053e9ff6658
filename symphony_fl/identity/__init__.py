"""Agent identities: keys, signatures and signed statements. Independent of models and updates. In reading order:

did_key.py               Ed25519 key pairs and their did:key names
did_document.py          the DID document of a did:key, for other software
canonical.py             canonical msgpack for signed data; signatures.py: signing and identifying signers
key_file.py              the private key on disk; rotation.py: statements that replace it
proof_of_possession.py   proof of key ownership in the handshake; key_agreement.py: from did:key to X25519
capabilities.py          an agent's self-reported skills; endorsements.py: other agents' measurements of them
replay_window.py         duplicate detection for numbered messages
"""
