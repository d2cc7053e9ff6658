"""`symphony train` and `symphony_fl.train`: from a dataset and a model name to a recipe.

api.py          the Python entry point
arguments.py    the request, checked and parsed
plan.py         the recipe for a dataset; description.py: its report
facts.py        its inputs; draft.py: its state; choices.py: a value with its reason
presets/        the defaults by kind of task; adjustments/: their selection and changes; defaults.py: their order
continuation.py the settings that `--from` takes from an earlier run
alternatives.py FedAvg, agents alone and a pooled learner on the rows of a plan
shared_task.py  the recipe and the labels of `--peers`
privacy.py      the arguments of `--epsilon`, and the plan's lines on privacy
public_inputs.py    the inputs of a private plan; survey.py: its noisy counts; made_up_rows.py: rows of their form
cohorts.py      the settings of `--models`
scaling.py      the defaults that depend on the model's size
precision.py    the dtype and quantization that fit; doctor.py: `symphony doctor`
length.py       the number of rounds; duration.py: their estimated time; speed.py: its correction for this processor
"""
