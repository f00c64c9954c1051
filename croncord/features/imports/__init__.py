"""Migration of jobs from crontabs, Cronicle and Dkron."""
