"""Tools without tasks: a program samples calls, and the model writes requests for them (eq. 5 and 6).

source.py     detection, defaults and checks
skill.py      an agent's tools, their tasks and their scores; requests.py: real requests with their calls
trials.py     calls outside episodes; results.py: the values in their results
survey.py     the values that each parameter accepts, and the tools that provide ids
values.py     arguments from a schema; chains.py: a call after those that provide its ids
states.py     the states of a record that a tool's description requires
drafts.py     the subjects of requests, including those that need no call
writing.py    the model's prompts for requests and for values
checks.py     the faults of a request; words.py: the comparison of English words
variation.py  edits of a written request; decoys.py: stand-ins for other members' tools
judge.py      equal calls or equal effects
proposer.py   a round's requests, and their rewards
starter/      model-written dialogues on other tools
environments/ tools whose tasks come from rows or an environment; the modules above build on it
"""
