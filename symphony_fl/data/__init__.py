"""Reading and partitioning datasets. Nothing here imports torch.

tables.py       `read_table`: rows of a file, a folder or a hub dataset; `stream_table`: the same in bounded memory
formats.py      one reader per file format; text_files.py: compression and decoding; sheets.py: CSV, TSV and XLSX
workbook_cells.py  a workbook's cells as text, with their original values
writers.py      `write_table`: rows to a file
examples.py     `load_examples`: rows as prompts and answers
columns.py      choice of the prompt and answer columns; layouts.py: of the others; names.py: matching their names
row_reader.py   one row as a prompt and answers; values.py: cells as text, answers and messages
turns.py        messages with tool calls, reasoning and history; choices.py: multiple-choice options
notes.py        report lines about skipped rows and unused columns
conversations.py  conversations as text: JSON and Human/Assistant transcripts
labels.py       spellings and sets of class labels; tool_calls.py: tools and their calls as text
templates.py    prompt templates over columns
independent_rows.py  protected rows, each read on its own; ambiguity.py: files that prevent it; units.py: their units
partitions.py   division of rows among agents
seed_questions.py  bundled questions for initial adapters
errors.py       the errors of this package
"""
