"""Real jobs on the defaults of `symphony train`, and docs/scorecard.md.

jobs.py            the jobs, their data and their controls; tool_jobs.py: those without tasks
alternatives.py    methods that a user could choose instead
runs.py            one run, as a record; cpu_time.py: its cost
records.py         stored records and their scores
page.py            the table and the figure; by_tool.py: scores by tool; by_turn.py: people's dialogues
by_database.py     the controls of jobs with databases; gsm8k.py: the rewards of word problems
"""
