"""Whether the exit status of shell code is the result of its work, for import, adoption and saving.

`guards` finds the conditions and locks that let a line do nothing. `pipes` finds the pipes that hide
a failure, and `work_result` rewrites a line so that its pipe reports it.
"""
