"""The model and the data."""

from pathlib import Path

import torch
from datasets import Dataset, DatasetDict
from peft import LoraConfig, PeftModel, get_peft_model
from transformers import AutoModelForCausalLM


def build_model(name: str, rank: int) -> PeftModel:
    """Load the base model and add a new LoRA adapter to its linear layers."""
    lora = LoraConfig(r=rank, lora_alpha=2 * rank, target_modules="all-linear", task_type="CAUSAL_LM")
    return get_peft_model(AutoModelForCausalLM.from_pretrained(name, dtype=torch.float32), lora)


def load_partition(data_file: str, index: int, count: int) -> DatasetDict:
    """Return one client's contiguous share of a JSON Lines file, with a fifth held out as ``test``."""
    path = Path(__file__).parent / data_file
    if not path.is_file():
        raise FileNotFoundError(f"data-file: {path} does not exist; give an absolute path on this client")
    rows = Dataset.from_json(str(path), keep_in_memory=True)
    if len(rows) < 2 * count:
        raise ValueError(f"data-file: {count} partitions need at least {2 * count} rows, got {len(rows)}")
    return rows.shard(count, index).train_test_split(test_size=0.2, seed=0)
