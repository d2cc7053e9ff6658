"""Tools without tasks: a program samples calls, and a model plays the user who asks for them (eq. 5 and 6).

source.py           detection, defaults and checks
skill.py            an agent's tools, their tasks and their scores
requests.py         real requests with their calls; examples.py: those as dialogues
trials.py           calls outside episodes; results.py: the values in their results
survey.py           the values that each parameter accepts, and the tools that provide ids
values.py           arguments from a schema; moments.py: dates and times
chains.py           a call after those that provide its ids
plans.py            a chain's values, divided among turns; cues.py: one turn's content
writing.py          the writer's turns and values; checks.py: their faults
writer_training.py  GRPO on the writer
composer.py         whole dialogues; targets.py: their tokens to learn
offers.py           the tools in a step's prompt; words.py: their similarity
proposer.py         a round's tasks; weakness.py: the tools that get more of them
judge.py            equal calls or equal effects
starter/            model-written dialogues on other tools
environments/       tools whose tasks come from rows or an environment; the modules above build on it
"""
