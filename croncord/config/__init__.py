"""Node configuration: settings, the configuration file and the node's identity."""
