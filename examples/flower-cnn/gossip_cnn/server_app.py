"""The ServerApp: relay the updates, then test and save the final model."""

from pathlib import Path

import torch
from flwr.app import ArrayRecord, Context
from flwr.serverapp import Grid, ServerApp

from gossip_cnn.task import build_model, load_dataset, measure_accuracy
from symphony_fl.flower import GossipStrategy

app = ServerApp()


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Run the configured number of rounds."""
    config = context.run_config
    torch.manual_seed(config["seed"])
    model = build_model()

    strategy = GossipStrategy(topology=config["topology"], seed=config["seed"])
    result = strategy.start(grid, ArrayRecord(model.state_dict()), num_rounds=config["num-server-rounds"])
    if not result.train_metrics_clientapp:
        raise RuntimeError("no client completed a round; see the errors above")

    model.load_state_dict(result.arrays.to_torch_state_dict())
    print(f"Test accuracy: {measure_accuracy(model, load_dataset()[1]):.3f}")
    if config["output-dir"]:
        path = Path(config["output-dir"]).resolve() / "model.pt"
        path.parent.mkdir(parents=True, exist_ok=True)
        torch.save(model.state_dict(), path)
        print(f"Saved the model to {path}")
