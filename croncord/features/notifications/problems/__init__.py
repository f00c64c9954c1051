"""Reports the changes of the open problems to the channels."""
