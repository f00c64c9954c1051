"""Finding jobs by their definitions, states and names, without a pass over all jobs for each page."""
