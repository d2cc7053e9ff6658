"""Sandboxed execution of answers that must be run to be verified. All input is untrusted.

    sql.py             SQL queries and result comparison; sql_guard.py: the restrictions on a query;
                       sql_functions.py: the allowed functions; sql_worker.py: the worker process;
                       sql_process.py: its parent, which enforces the deadline; sql_catalogue.py: tables and keys
    python.py          calls of small pure functions, in a confined process
    python_syntax.py   the allowed subset of Python
    python_worker.py   the worker process
    process.py         starts and kills workers; python_sandbox.py: how they confine themselves
    allowance.py       a time budget shared by several batches of programs

No torch here, and this file imports nothing: the worker process loads it.
"""
