"""The gateway's HTTP APIs.

requesters.py   submitting, clarifying and following requests
judges.py       scoring and comparing answers
network.py      tokens, health, agents and roles
chat.py         OpenAI's chat completions; a2a.py: the Agent2Agent protocol
chat_schema.py  the chat API's requests; chat_response.py: its responses and streams
chat_tools.py   its tools, calls and results
"""
