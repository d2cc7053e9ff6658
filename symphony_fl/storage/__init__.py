"""Files and directories.

folders.py        standard locations, locks and atomic writes
outputs.py        output paths, which replace only earlier outputs
private.py        owner-only files and directories
temporary.py      directories that are removed when their process ends
event_files.py    file-based tracking stores
adapter_files.py  settings of a saved PEFT adapter; base_record.py: the digest of its base model
bases.py          the frozen bases of `cores`
checkpoints.py    checksums and adapter of an agent's state file
best_adapter.py   the adapter that is exported if the last is worse; validation_scores.py: the scores by round
verdicts.py       a sample of accepted and rejected proposals; completions.py: of completions
answer_counts.py  the progress of an evaluation
transcripts.py    episodes as text
cohort.py         the base model that an agent took
versions.py       versions of the stored formats
text.py           detection of text that UTF-8 cannot encode
"""
