"""Folders and files.

folders.py      where things lie; writes them atomically
private.py      keeps them private
temporary.py    folders that go with the process that made them
event_files.py  tracking stores that are files
adapter_files.py  settings of a saved PEFT adapter
text.py         what UTF-8 can hold
"""
