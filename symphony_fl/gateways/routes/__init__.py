"""What the gateway offers.

requesters.py   ask, clarify, follow
judges.py       score answers, compare them
network.py      how to get in, who is there, who has which role
chat.py         OpenAI's chat completions, and a2a.py the Agent2Agent protocol, for programs that speak them already
chat_schema.py  the chat API's requests; chat_response.py: its responses and streams
"""
