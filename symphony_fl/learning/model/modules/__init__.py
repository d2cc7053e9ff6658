"""Support for transformers and peft, used for models outside the plain forward pass and on demand.

module_forward.py    their forward pass, and the conditions for replacing it with the plain one
record_gradients.py  separate gradients of the rows of a batch
caches.py            their key-value caches
peft_adapters.py     attaching adapters; target_layers.py: valid target layers; lean_peft.py: a fast import
quantization.py      4-bit base models; quantized_cache.py: their disk cache; tiled_linear.py: CPU decoding
checkpoint_reader.py checkpoints read one tensor at a time
hub.py               models of the Hugging Face hub, downloaded once
"""
