"""Imports peft without bitsandbytes, which loads torch's compiler (2 to 3 s) and is needed only for 4-bit models.

peft skips bitsandbytes if it is not installed, so it is hidden during the import. Clearing peft's
availability caches afterwards lets it import bitsandbytes lazily when a 4-bit layer needs it.
"""

from __future__ import annotations

import sys

if "bitsandbytes" in sys.modules or "peft" in sys.modules:
    import peft
else:
    sys.modules["bitsandbytes"] = None  # type: ignore[assignment]  # makes its import fail
    try:
        import peft
    finally:
        del sys.modules["bitsandbytes"]
    from peft.import_utils import is_bnb_4bit_available, is_bnb_available

    is_bnb_available.cache_clear()
    is_bnb_4bit_available.cache_clear()

from peft.tuners.lora import LoraLayer
from peft.tuners.lora.layer import ParamWrapper
from peft.utils.integrations import dequantize_module_weight

LoraConfig = peft.LoraConfig
PeftModel = peft.PeftModel
get_peft_model = peft.get_peft_model

__all__ = [
    "LoraConfig",
    "LoraLayer",
    "ParamWrapper",
    "PeftModel",
    "dequantize_module_weight",
    "get_peft_model",
]
