"""The tools of MCP servers, through the official client.

settings.py     the `mcpServers` file; secrets.py: the values in it that no output may show
connection.py   one running server; cleanup.py: its removal if this process is killed
server.py       its tools, the owner's permissions, and the isolation of episodes
"""
