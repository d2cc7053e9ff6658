"""The ClientApp: TRL's SFTTrainer on a LoRA adapter. Only its mod is specific to gossip."""

from tempfile import TemporaryDirectory

import torch
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from peft import get_peft_model_state_dict, set_peft_model_state_dict
from trl import SFTConfig, SFTTrainer

from gossip_trl.task import build_model, load_partition
from symphony_fl.flower import gossip_mod

app = ClientApp(mods=[gossip_mod()])


@app.train()
def train(message: Message, context: Context) -> Message:
    """Fine-tune the merged adapter on this client's partition."""
    with TemporaryDirectory() as directory:
        trainer = _build_trainer(message, context, directory)
        loss = trainer.train().training_loss
    arrays = ArrayRecord(get_peft_model_state_dict(trainer.model))
    metrics = MetricRecord({"train-loss": loss, "num-examples": len(trainer.train_dataset)})
    return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message: Message, context: Context) -> Message:
    """Measure the merged adapter's loss on this client's held-out rows."""
    with TemporaryDirectory() as directory:
        trainer = _build_trainer(message, context, directory)
        loss = trainer.evaluate()["eval_loss"]
    metrics = MetricRecord({"eval-loss": loss, "num-examples": len(trainer.eval_dataset)})
    return Message(RecordDict({"metrics": metrics}), reply_to=message)


def _build_trainer(message: Message, context: Context, directory: str) -> SFTTrainer:
    config, node = context.run_config, context.node_config
    data = load_partition(config["data-file"], node["partition-id"], node["num-partitions"])
    model = build_model(config["model"], config["lora-rank"])
    set_peft_model_state_dict(model, message.content["arrays"].to_torch_state_dict())
    has_gpu = torch.cuda.is_available()
    arguments = SFTConfig(
        output_dir=directory,
        max_steps=config["local-steps"],
        per_device_train_batch_size=config["batch-size"],
        per_device_eval_batch_size=config["batch-size"],
        learning_rate=config["learning-rate"],
        lr_scheduler_type="constant",
        max_length=config["max-length"],
        seed=config["seed"] + message.content["config"]["server-round"],  # new batches in every round
        use_cpu=not has_gpu,
        bf16=has_gpu and torch.cuda.is_bf16_supported(),
        gradient_checkpointing=has_gpu,
        save_strategy="no",
        report_to="none",
        disable_tqdm=True,
    )
    return SFTTrainer(model, arguments, train_dataset=data["train"], eval_dataset=data["test"])
