"""Makes the exit status of shell code the result of its work.

A node applies `strict_script` to a script without a shebang, and `work_result` to a crontab line,
when it starts a run. A script with a shebang is the user's choice, and `pipes` only warns about it.
All three know programs from `programs` and `guards`.
"""
