"""Job definitions: fields, validation, parameters and scheduled times."""
