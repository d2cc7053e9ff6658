"""The base model and its adapter.

base_model.py        frozen weights, identified by their digest; model_cache.py; tokenizer.py
model_check.py       validation of model and adapter settings before loading
llama_weights.py     weights for the plain forward pass, read without transformers
adapters.py          the trainable part as one flat vector; layer_adapters.py, core_adapter.py: its layers
calibration.py       the bases of `cores`, from shared text
forward.py           the forward pass protocol; llama_forward.py: the plain one; forward_choice.py: the choice
memory_budget.py     the memory budget and estimates of a pass
threads.py           single-threaded computation
heap.py              heap trimming and checkpointed layers
key_values.py        key-value caches; prefix_cache.py: reuse of a long prefix
sequence_reader.py   one sequence that changes at its end, with a cache that outlasts a request
reader_group.py      several such sequences in one pass
packed_linear.py     faster linear layers for decoding; autocast.py: products in bfloat16
smollm2.py           a pinned pretrained model
encoder.py           the sentence encoder; minilm.py: its pinned weights
modules/             transformers' modules and peft
hardware.py          the accelerators of this machine; hardware_inspection.py: their test
download.py          the download of weights, with progress
free_memory.py       free memory and usable cores of this machine or container
model_metadata.py    configuration and tensor shapes without the weights
weight_scale.py      the typical size of the weights; layer_names.py: the layer of a tensor
observation.py       the inputs and gradients of the factors, for an optimizer
checkpoint_options.py  the commit and quantization that a new run takes from its checkpoint
text_model.py        tokenizer and context length without the weights
"""

import logging

# When Transformers or PEFT imports bitsandbytes, it asks for a kernel that `modules/quantization.py` never uses.
logging.getLogger("bitsandbytes.backends.cpu.ops").setLevel(logging.ERROR)
