"""LoRA fine-tuning with TRL and gossip."""
