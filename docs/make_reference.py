"""Write the generated pages of the manual: `python docs/make_reference.py`."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from docs.generate.pages import write_pages

if __name__ == "__main__":
    write_pages()
