"""Folders and files.

folders.py      where things lie; writes them atomically
private.py      keeps them private
temporary.py    folders that go with the process that made them
event_files.py  tracking stores that are files
adapter_files.py  settings of a saved PEFT adapter
checkpoints.py  checksums and adapter of an agent's state file
best_adapter.py the adapter that scored best in validation
verdicts.py     a sample of accepted and rejected proposals; completions.py: of completions
versions.py     versions of the stored formats
text.py         what UTF-8 can hold
"""
