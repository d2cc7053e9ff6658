"""Requests are read by phrases: no pretrained model, no torch.

decomposition.py  what is asked for, in the order in which it can be done
reading.py        which skills a text asks for, and applied to what
segmentation.py   the trained part of that: where steps begin and end, which words are arguments; features.py
examples.jsonl    model-written requests; scripts/reader/ fits reader.npz to it
"""
