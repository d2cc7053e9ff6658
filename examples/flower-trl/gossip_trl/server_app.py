"""The ServerApp: relay the updates, then save the final adapter."""

from pathlib import Path

import torch
from flwr.app import ArrayRecord, Context
from flwr.serverapp import Grid, ServerApp
from peft import get_peft_model_state_dict, set_peft_model_state_dict

from gossip_trl.task import build_model
from symphony_fl.flower import GossipStrategy

app = ServerApp()


@app.main()
def main(grid: Grid, context: Context) -> None:
    """Run the configured number of rounds."""
    config = context.run_config
    torch.manual_seed(config["seed"])
    model = build_model(config["model"], config["lora-rank"])
    adapter = ArrayRecord(get_peft_model_state_dict(model))

    strategy = GossipStrategy(topology=config["topology"], seed=config["seed"])
    result = strategy.start(grid, adapter, num_rounds=config["num-server-rounds"])
    if not result.train_metrics_clientapp:
        raise RuntimeError("no client completed a round; see the errors above")

    if config["output-dir"]:
        path = Path(config["output-dir"]).resolve()
        set_peft_model_state_dict(model, result.arrays.to_torch_state_dict())
        model.save_pretrained(path)
        print(f"Saved the adapter to {path}")
