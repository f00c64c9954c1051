"""Text handling: file encodings, parsing of user input, ANSI escapes and regular expressions."""
