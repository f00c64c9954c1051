"""Settings pages, and the parts that features use for theirs."""
