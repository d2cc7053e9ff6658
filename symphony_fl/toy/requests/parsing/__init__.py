"""Requests are parsed by a pretrained encoder with a small decoder. Loads torch.

interpreter.py  steps become clauses, as the skills of a network take them
parser.py       the words of a request become steps; chains.py: where they are many, part by part
seen.py         what the encoder sees of them
network.py      the decoder; programs.py: what it may write
parser.safetensors  what was trained; scripts/reader/fit_parser.py fits it
"""
