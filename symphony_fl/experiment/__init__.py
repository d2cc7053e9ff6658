"""The experiments of the paper's section 6, from runs to a report (`symphony experiment paper`). In reading order:

paradigms.py             the compared recipes, on the same model, tasks and samples
runner.py                runs paradigms x seeds through `flwr run`, skipping completed runs
rows.py, timing.py       the metrics of a finished run
columns.py, tables.py    the tables
figures.py, heatmaps.py  the plots
report.py                the HTML report; template.html: its layout
tuning.py                the choice of learning rates for `compare` and `frontier`
frontier.py              `symphony frontier`: accuracy against bytes; attacked.py: accuracy lost to attacks
"""

REPORT_FILES = ("report.html", "tables.md", "rows.json")
