"""Logging runs to a tracking store, MLflow by default, and reading them back.

tracker.py      the logging interface and every metric's name; spool.py: the local log that it writes first
datasets.py     digests of a run's data and task; system.py: CPU, memory and disk metrics
destination.py  selects the store and experiment
delivery.py     a thread that empties the spool; replay.py: later delivery, also for killed runs
stores.py       the stores: mlflow_store.py, or files: tensorboard_store.py, wandb_store.py
mlflow_model.py the files of a logged model; wheel.py: the copy of this package among them
mlflow_traces.py  episodes as traces
runs.py         runs read back from MLflow; mlflow_runs.py: the queries behind it
"""
