"""The ServerApp, which the first peer also runs: one round, then a test."""

import numpy as np
from flwr.app import Array, ArrayRecord, Context
from flwr.serverapp import Grid, ServerApp

from gossip_classifier.task import GRAM, LABEL, compute_statistics, predict, read_columns
from symphony_fl.flower import GossipStrategy

app = ServerApp()


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Average the nodes' statistics, and test the classifier that they define."""
    config = context.run_config
    if not config["test"]:
        raise ValueError("set `test` in the run config to a CSV file with every label")
    texts, answers = read_columns(config["test"], config["text-column"], config["label-column"])
    labels = sorted(set(answers))
    zeros = compute_statistics(np.zeros((0, config["features"])), answers[:0], labels)

    # Inverting X'X would amplify the errors of compression.
    strategy = GossipStrategy(density=1, min_train_nodes=config["nodes"], fraction_evaluate=0)
    result = strategy.start(
        grid, ArrayRecord({name: Array(value) for name, value in zeros.items()}), num_rounds=1
    )
    statistics = {name: array.numpy() for name, array in result.arrays.items()}
    if not statistics or not statistics[GRAM].any():
        raise RuntimeError("no client completed the round; see the errors above")
    if missing := [label for label in labels if not statistics[LABEL + label].any()]:
        print(f"Warning: no node sent rows of {missing}")

    print(f"Test accuracy: {np.mean(predict(statistics, texts, config['encoder']) == answers):.3f}")
    if config["output"]:
        np.savez(config["output"], **statistics)
