"""transformers' modules and peft: what models take that the plain forward pass does not know, and who asks for them.

module_forward.py    their forward pass, and when the plain one can stand in for it
caches.py            their key-value caches
peft_adapters.py     adapters in them; target_layers.py: in which layers; lean_peft.py: our part of peft
adapter_size.py      how many entries an adapter has
quantization.py      base models in 4 bit; quantized_cache.py: their disk cache; tiled_linear.py: CPU decoding
checkpoint_reader.py checkpoints read one tensor at a time
hub.py               models of the Hugging Face hub, downloaded once
"""
