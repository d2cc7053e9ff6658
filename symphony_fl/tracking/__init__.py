"""What a run tells its tracking store, MLflow's if nothing else is said, and what is read back.

tracker.py           what is told, and every metric's name; spool.py: on disk first
destination.py       selects the store and experiment
delivery.py          a thread empties the spool; replay.py: later, and for runs that were killed
stores.py            into which store: mlflow_store.py, or files: tensorboard_store.py, wandb_store.py
runs.py              runs read back from MLflow, as mlflow_runs.py finds them
"""
