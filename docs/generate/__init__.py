"""The generators of the manual's reference pages. `docs/make_reference.py` runs them."""
