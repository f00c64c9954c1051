"""Parts of the member daemon, which `croncord.daemon.daemon` starts and stops."""
